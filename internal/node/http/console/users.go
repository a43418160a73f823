package console

import (
	"net/http"

	"chronik/internal/node/http/api"
)

func usersPage(r *request) (*page, error) {
	view := struct {
		api.UsersView
		Filter filter
		Pager  pager
	}{Filter: r.filter("Filter users")}
	if err := r.get(href(v1("users"), "contains", r.param("q"), "after", r.param("after"), "limit", pageRows), &view.UsersView); err != nil {
		return nil, err
	}
	if view.Total > 0 {
		view.Pager = r.pagerAfter(view.Next, counted(view.Total, "user"))
	}
	return &page{
		Title: "Users", Subtitle: "Users log in with a password, to Kafka and to this console.",
		Buttons: []anchor{{Label: "Add a user", URL: "user-add", Tone: "primary"}},
		Command: command("user", "list"), Template: "users", Data: view,
	}, nil
}

// passwordFields ask for a new password, which newPassword returns. No page shows it again.
func passwordFields() []field {
	return []field{
		{Name: "password", Label: "New password", Kind: "password", Required: true},
		{Name: "again", Label: "The same password again", Kind: "password", Required: true},
	}
}

func newPassword(r *request) (string, error) {
	if r.PostForm.Get("password") != r.PostForm.Get("again") {
		return "", &fieldError{"again", statusError(http.StatusBadRequest, "the two passwords differ")}
	}
	return r.PostForm.Get("password"), nil
}

func addUser(r *request) (*form, error) {
	return &form{
		Title: "Add a user", Verb: "Add the user", Crumbs: []anchor{{Label: "Users", URL: "users"}},
		Intro:  "With access control, a new user may do nothing until an ACL allows it.",
		Fields: append([]field{{Name: "name", Label: "Name", Required: true}}, passwordFields()...),
		Change: func() (change, error) {
			name := r.param("name")
			password, err := newPassword(r)
			return change{
				Method: http.MethodPost, Path: v1("users"), Body: api.NewUser{Name: name, Password: password},
				Command: commandOn("user add", name), Did: "The user " + name + " was added.",
				Next: anchor{Label: "Show the user's ACLs", URL: href("acls", "user", name)},
			}, err
		},
	}, nil
}

func changePassword(r *request) (*form, error) {
	name := r.param("user")
	return &form{
		Title: "Change the password of " + name, Verb: "Change the password", Crumbs: []anchor{{Label: "Users", URL: "users"}},
		Intro: "The user's sessions of the console end.",
		Fields: append(passwordFields(), field{Name: "end_connections", Label: "Close the user's Kafka connections", Kind: "checkbox",
			Help: "Do this if the old password has leaked. Otherwise open connections stay."}),
		Change: func() (change, error) {
			password, err := newPassword(r)
			body := api.UserChange{Password: password, EndConnections: r.param("end_connections") == "true"}
			var flags []string
			if body.EndConnections {
				flags = append(flags, "--end-connections")
			}
			result := new(api.ResultView)
			return change{
				Result: result, Outcome: accessOutcome(result),
				Method: http.MethodPatch, Path: v1("users", name), Body: body, Details: "access-notes",
				Command: commandOn("user password", name, flags...), Did: "The password of " + name + " was changed.",
			}, err
		},
	}, nil
}

func deleteUser(r *request) (*form, error) {
	name := r.param("user")
	return &form{
		Title: "Delete the user " + name, Verb: "Delete the user", Danger: true, Crumbs: []anchor{{Label: "Users", URL: "users"}},
		Change: func() (change, error) {
			result := new(api.ResultView)
			return change{
				Result: result, Outcome: accessOutcome(result),
				Method: http.MethodDelete, Path: v1("users", name), Command: commandOn("user remove", name), Details: "access-notes",
				Will: "All connections and sessions of " + name + " will end. The user's ACLs and roles stay, and apply to a new user of that name.",
				Did:  "The user " + name + " was deleted.",
			}, nil
		},
	}, nil
}
