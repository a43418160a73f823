package console

import (
	"net/http"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/node/http/api"
)

// memberRow is a member of a role in a table. Member is empty for a role without members.
type memberRow struct {
	Role, Member string
	ACLs         int
}

// shortPrincipal returns a principal without the prefix "User:", unless it would then name another.
func shortPrincipal(principal string) string {
	if user := strings.TrimPrefix(principal, "User:"); user != "" && acl.Principal(user) == principal {
		return user
	}
	return principal
}

func rolesPage(r *request) (*page, error) {
	view := struct {
		api.RolesView
		Rows   []memberRow
		Filter filter
		Pager  pager
	}{Filter: r.filter("Filter by role or member")}
	if err := r.get(v1("roles"), &view.RolesView); err != nil {
		return nil, err
	}
	for _, role := range view.Roles {
		if len(role.Members) == 0 {
			role.Members = []string{""}
		}
		for _, member := range role.Members {
			if member = shortPrincipal(member); strings.Contains(role.Name+"\n"+member, r.param("q")) {
				view.Rows = append(view.Rows, memberRow{role.Name, member, role.ACLs})
			}
		}
	}
	view.Rows, view.Pager = paginate(r, view.Rows)
	p := &page{
		Title: "Roles", Subtitle: "The ACLs of a role apply to its members, and to clients whose OAuth token names it.",
		Tabs: ruleTabs(r, ""), Command: command("role", "list"), Template: "roles", Data: view,
	}
	if view.Enabled {
		p.Buttons = []anchor{{Label: "Add a member", URL: "role-add", Tone: "primary"}}
	}
	return p, nil
}

// memberChange adds or removes members of a role, with the method POST or DELETE.
func memberChange(method, role string, users ...string) change {
	who := "The user " + users[0]
	if len(users) > 1 {
		who = "Each of the users " + join(users)
	}
	subcommand, will, did := "add", "will get", "is"
	if method == http.MethodDelete {
		subcommand, will, did = "remove", "will lose", "is no longer"
	}
	args := []string{"role", subcommand}
	named := append([]string{role}, users...)
	if slices.ContainsFunc(named, func(name string) bool { return strings.HasPrefix(name, "-") }) {
		args = append(args, "--")
	}
	principal := acl.RolePrefix + acl.RoleName(role)
	result := new(api.ResultView)
	return change{
		Method: method, Path: v1("roles"), Body: api.RoleMembers{Role: role, Users: users},
		Result: result, Details: "access-notes", Outcome: accessOutcome(result),
		Command: command(append(args, named...)...),
		Will:    who + " " + will + " the permissions and denials of " + principal + ".",
		Did:     who + " " + did + " a member of " + principal + ".",
		Next:    anchor{Label: "Show the role's ACLs", URL: href("acls", "user", principal)},
	}
}

func addMember(r *request) (*form, error) {
	return &form{
		Title: "Add a member to a role", Verb: "Add the member", Crumbs: []anchor{{Label: "Roles", URL: "roles"}},
		Fields: []field{
			{Name: "role", Label: "Role", Required: true, Help: "A new name creates the role."},
			{Name: "user", Label: "User", Required: true, Help: "Separate several by commas."},
		},
		Change: func() (change, error) {
			users := userNames(r.param("user"))
			if len(users) == 0 {
				return change{}, badField("user", "required")
			}
			role, err := oneName(r, "role", names)
			return memberChange(http.MethodPost, role, users...), err
		},
	}, nil
}

func removeMember(r *request) (*form, error) {
	return &form{
		Title: "Remove a member from a role", Verb: "Remove the member", Danger: true, Crumbs: []anchor{{Label: "Roles", URL: "roles"}},
		Change: func() (change, error) {
			return memberChange(http.MethodDelete, r.param("role"), r.param("user")), nil
		},
	}, nil
}
