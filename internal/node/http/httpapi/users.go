package httpapi

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

func getUsers(c *Components, client *kafkaapi.Conn, r *http.Request) (any, error) {
	query, err := knownParameters(r, "contains", "after", "limit")
	if err != nil {
		return nil, err
	}
	q := queryReader{Values: query}
	limit := q.number("limit", accessRows, 1, accessRowsMax)
	if q.err != nil {
		return nil, q.err
	}
	v := api.UsersView{Users: []api.UserView{}, Logins: len(c.server.opts.Passwords) > 0}
	super, after, contains, last := c.superUsers(client), query.Get("after"), query.Get("contains"), ""
	for user := range c.Metadata.Image().ScramCredentials() { // sorted by name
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

func createUser(ctx context.Context, c *changeRequest, body *api.NewUser) (api.ResultView, error) {
	known, err := c.mechanismsOf(ctx, body.Name)
	switch invalid := auth.CheckNewUser(body.Name); {
	case err != nil:
	case invalid != nil:
		err = refuseField("name", "%v", invalid)
	case len(known) > 0:
		err = refuse(http.StatusConflict, kafka.ErrDuplicateResource.With("user %s exists; change its password instead", body.Name))
	default:
		err = c.setPassword(ctx, body.Name, api.UserChange{Password: body.Password})
	}
	return api.ResultView{}, err
}

func changeUser(ctx context.Context, c *changeRequest, body *api.UserChange) (api.ResultView, error) {
	name, _, err := c.user(ctx)
	if err == nil {
		err = c.setPassword(ctx, name, *body)
	}
	return api.ResultView{}, err
}

func deleteUser(ctx context.Context, c *changeRequest, _ *noBody) (api.ResultView, error) {
	name, mechanisms, err := c.user(ctx)
	if err != nil {
		return api.ResultView{}, err
	}
	// The controller would refuse only the last credential.
	if slices.Contains(c.Metadata.Image().ACLs().SuperUsers(), auth.Principal(name)) {
		return api.ResultView{}, refuse(http.StatusConflict, kafka.ErrPolicyViolation.With(
			"user %s is a super user: remove it with `chronik acl super remove` first", name))
	}
	for _, m := range mechanisms { // a request can change a user only once
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		req.Deletions = append(req.Deletions, kmsg.AlterUserSCRAMCredentialsRequestDeletion{Name: name, Mechanism: m})
		if err := c.alterCredentials(ctx, req); err != nil {
			return api.ResultView{}, err
		}
	}
	return api.ResultView{}, nil
}

// user returns the user that the path names, and the mechanisms of its credentials.
func (c *changeRequest) user(ctx context.Context) (name string, mechanisms []int8, err error) {
	name = c.http.PathValue("user")
	if mechanisms, err = c.mechanismsOf(ctx, name); err == nil && len(mechanisms) == 0 {
		err = refuse(http.StatusNotFound, kafka.ErrResourceNotFound.With("there is no user %s", name))
	}
	return name, mechanisms, err
}

// mechanismsOf returns the mechanisms of a user's credentials, provided that the client may change
// users. Kafka's API also knows a user that another node has just added.
func (c *changeRequest) mechanismsOf(ctx context.Context, name string) (mechanisms []int8, err error) {
	if err := c.needs(acl.Alter); err != nil {
		return nil, err
	}
	if level := c.Metadata.Image().Level(); level < decide.AccessLevel {
		return nil, decide.AccessUnsupported(level)
	}
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	req.Users = append(req.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
	resp := c.call(ctx, req).(*kmsg.DescribeUserSCRAMCredentialsResponse)
	for _, user := range resp.Results {
		for _, info := range user.CredentialInfos {
			mechanisms = append(mechanisms, info.Mechanism)
		}
	}
	return mechanisms, kafkaError(resp.ErrorCode, resp.ErrorMessage)
}

func (c *changeRequest) setPassword(ctx context.Context, name string, to api.UserChange) error {
	if to.Password == "" || strings.ContainsAny(to.Password, "\x00\r\n") {
		return refuseField("password", "want one line that is not empty")
	}
	upsertions, err := auth.Upsertions(name, to.Password)
	if err != nil {
		return err
	}
	each := 1 // a request can change a user only once, unless it ends connections
	if to.EndConnections {
		if err := decide.CheckEndConnections(c.Metadata.Image().Level()); err != nil {
			return err
		}
		each = len(upsertions)
	}
	for part := range slices.Chunk(upsertions, each) {
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		if req.Upsertions = part; to.EndConnections {
			kafkaapi.EndConnections(req)
		}
		if err := c.alterCredentials(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

// alterCredentials runs the request, unless the change is a dry run. A client that disconnects must
// not leave a user with the old password for one mechanism, so only the timeout ends the request.
func (c *changeRequest) alterCredentials(ctx context.Context, req *kmsg.AlterUserSCRAMCredentialsRequest) error {
	if c.dryRun {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), changeMax/2)
	defer cancel()
	for _, result := range c.call(ctx, req).(*kmsg.AlterUserSCRAMCredentialsResponse).Results {
		if err := kafkaError(result.ErrorCode, result.ErrorMessage); err != nil {
			return err
		}
	}
	return nil
}
