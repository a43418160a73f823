package accessapi

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

func (a *API) getUsers(r *web.Request) (any, error) {
	query, err := r.KnownParameters("contains", "after", "limit")
	if err != nil {
		return nil, err
	}
	q := web.Query{Values: query}
	limit := q.Number("limit", accessRows, 1, accessRowsMax)
	if q.Err != nil {
		return nil, q.Err
	}
	v := api.UsersView{Users: []api.UserView{}, Logins: a.HasPasswords()}
	super, after, contains, last := a.superUsers(r.Client), query.Get("after"), query.Get("contains"), ""
	for user := range a.Metadata.Image().ScramCredentials() { // sorted by name
		if !strings.Contains(user.Name, contains) {
			continue
		}
		if user.Name != last {
			v.Total, last = v.Total+1, user.Name
		}
		switch n := len(v.Users); {
		case user.Name <= after:
		case n > 0 && v.Users[n-1].Name == user.Name:
			v.Users[n-1].Mechanisms = append(v.Users[n-1].Mechanisms, user.Mechanism)
		case n == limit:
			v.Next = v.Users[n-1].Name
		default:
			v.Users = append(v.Users, api.UserView{Name: user.Name, Mechanisms: []string{user.Mechanism},
				Super: slices.Contains(super, auth.Principal(user.Name))})
		}
	}
	return v, nil
}

func (a *API) createUser(ctx context.Context, r *web.Request, body *api.NewUser) (api.ResultView, error) {
	known, err := a.mechanismsOf(ctx, r, body.Name)
	switch invalid := auth.CheckNewUser(body.Name); {
	case err != nil:
	case invalid != nil:
		err = web.RefuseField("name", "%v", invalid)
	case len(known) > 0:
		err = web.Refuse(http.StatusConflict, kafka.ErrDuplicateResource.With("user %s exists; change its password instead", body.Name))
	default:
		err = a.setPassword(ctx, r, body.Name, api.UserChange{Password: body.Password})
	}
	return api.ResultView{}, err
}

func (a *API) changeUser(ctx context.Context, r *web.Request, body *api.UserChange) (api.ResultView, error) {
	name, _, err := a.user(ctx, r)
	if err == nil {
		err = a.setPassword(ctx, r, name, *body)
	}
	return api.ResultView{}, err
}

func (a *API) deleteUser(ctx context.Context, r *web.Request, _ *web.NoBody) (api.ResultView, error) {
	name, mechanisms, err := a.user(ctx, r)
	if err != nil {
		return api.ResultView{}, err
	}
	// The controller would refuse only the last credential.
	if slices.Contains(a.Metadata.Image().ACLs().SuperUsers(), auth.Principal(name)) {
		return api.ResultView{}, web.Refuse(http.StatusConflict, kafka.ErrPolicyViolation.With(
			"user %s is a super user: remove it with `chronik acl super remove` first", name))
	}
	ctx, cancel := uninterrupted(ctx)
	defer cancel()
	return api.ResultView{}, r.Admin().DeleteUser(ctx, name, mechanisms)
}

// user returns the user that the path names, and the mechanisms of its credentials.
func (a *API) user(ctx context.Context, r *web.Request) (name string, mechanisms []int8, err error) {
	name = r.PathValue("user")
	if mechanisms, err = a.mechanismsOf(ctx, r, name); err == nil && len(mechanisms) == 0 {
		err = web.Refuse(http.StatusNotFound, kafka.ErrResourceNotFound.With("there is no user %s", name))
	}
	return name, mechanisms, err
}

// mechanismsOf returns the mechanisms of a user's credentials, provided that the client may change
// users. Kafka's API also knows a user that another node has just added.
func (a *API) mechanismsOf(ctx context.Context, r *web.Request, name string) (mechanisms []int8, err error) {
	if err := r.Needs(acl.Alter); err != nil {
		return nil, err
	}
	if level := a.Metadata.Image().Level(); level < decide.AccessLevel {
		return nil, decide.AccessUnsupported(level)
	}
	return r.Admin().Mechanisms(ctx, name)
}

func (a *API) setPassword(ctx context.Context, r *web.Request, name string, to api.UserChange) error {
	if to.Password == "" || strings.ContainsAny(to.Password, "\x00\r\n") {
		return web.RefuseField("password", "want one line that is not empty")
	}
	if to.EndConnections {
		if err := decide.CheckEndConnections(a.Metadata.Image().Level()); err != nil {
			return err
		}
	}
	ctx, cancel := uninterrupted(ctx)
	defer cancel()
	return r.Admin().SetPassword(ctx, name, to.Password, to.EndConnections)
}

// uninterrupted returns a context that only a timeout ends. A client that disconnects must not
// leave a user with the old password for one mechanism.
func uninterrupted(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), web.ChangeMax)
}
