package console

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/node/http/api"
)

func accessRoutes() []route {
	return []route{
		{path: "users", section: "users", page: usersPage, needs: needs{"GET /v1/users"}},
		{path: "user-add", section: "users", action: addUser, needs: needs{"POST /v1/users"}},
		{path: "user-password", section: "users", action: changePassword, needs: needs{"PATCH /v1/users/{user}"}},
		{path: "user-delete", section: "users", action: deleteUser, needs: needs{"DELETE /v1/users/{user}"}},
		{path: "acls", section: "acls", page: rulesPage, needs: needs{"GET /v1/acls"}},
		{path: "acl-why", section: "acls", page: whyPage, needs: needs{"GET /v1/acls/why"}},
		{path: "acl-add", section: "acls", action: addRules, needs: needs{"POST /v1/acls"}},
		{path: "acl-remove", section: "acls", action: removeRules, needs: needs{"DELETE /v1/acls"}},
		{path: "roles", section: "acls", page: rolesPage, needs: needs{"GET /v1/roles"}},
		{path: "role-add", section: "acls", action: addMember, needs: needs{"POST /v1/roles"}},
		{path: "role-remove", section: "acls", action: removeMember, needs: needs{"DELETE /v1/roles"}},
		{path: "quotas", section: "quotas", page: quotasPage, needs: needs{"GET /v1/quotas"}},
		{path: "quota-set", section: "quotas", action: setQuota, needs: needs{"PATCH /v1/quotas"}},
		{path: "quota-delete", section: "quotas", action: deleteQuota, needs: needs{"PATCH /v1/quotas"}},
	}
}

// ruleRow is an ACL in a table.
type ruleRow struct{ api.RuleView }

// User returns the principal as forms and commands take it.
func (r ruleRow) User() string { return shortPrincipal(r.Principal) }

// Remove returns the URL of the form that removes the ACL; "" for the few ACLs that the form cannot
// name.
func (r ruleRow) Remove() string {
	name := r.Name
	if r.Pattern == "prefixed" {
		name += "*"
	}
	param := map[string]string{"topic": "topics", "group": "group", "transactional-id": "transactional_id"}[r.Resource]
	if r.Resource == "cluster" && name == acl.ClusterName {
		param, name = "cluster", "true"
	}
	isList := param == "topics" && !slices.Equal(words(name), []string{name})
	if param == "" || acl.Principal(r.Principal) != r.Principal || isList {
		return ""
	}
	user, literal := r.User(), ""
	if r.Pattern == "literal" && name != acl.Any && strings.HasSuffix(name, "*") {
		literal = "true"
	}
	return href("acl-remove", "user", user, "permission", r.Permission, "operations", r.Operation, param, name,
		"literal", literal, "host", strings.TrimPrefix(r.Host, acl.Any))
}

// changedRules is the result of a change of ACLs.
type changedRules struct{ api.ResultView }

// Rows returns the first ACLs, for the table.
func (c *changedRules) Rows() []ruleRow { return ruleRows(c.Rules[:min(len(c.Rules), 4*pageRows)]) }

func ruleRows(rules []api.RuleView) (rows []ruleRow) {
	for _, rule := range rules {
		rows = append(rows, ruleRow{rule})
	}
	return rows
}

// ruleTabs returns the tabs of the pages about ACLs, for a user or "".
func ruleTabs(r *request, user string) []anchor {
	return []anchor{
		{Label: "ACL list", URL: href("acls", "user", user), Current: r.path == "acls"},
		{Label: "Roles", URL: "roles", Current: r.path == "roles"},
		{Label: "Check a permission", URL: href("acl-why", "user", fieldText(user)), Current: r.path == "acl-why"},
	}
}

func rulesPage(r *request) (*page, error) {
	user := r.param("user")
	view := struct {
		api.RulesView
		User   string
		Rows   []ruleRow
		Filter filter
		Pager  pager
	}{User: user, Filter: r.filter("Filter by user or resource")}
	skip, _ := strconv.Atoi(r.param("after")) // an invalid value selects the first page
	path := href(v1("acls"), "user", user, "contains", r.param("q"), "skip", max(skip, 0), "limit", pageRows)
	if err := r.get(path, &view.RulesView); err != nil {
		return nil, err
	}
	view.Rows = ruleRows(view.Rules)
	if end, next := max(skip, 0)+len(view.Rules), ""; view.Total > 0 {
		if end < view.Total {
			next = strconv.Itoa(end)
		}
		view.Pager = r.pagerAfter(next, counted(view.Total, "ACL"))
	}
	p := &page{
		Title: "ACLs", Subtitle: "A client may do only what an ACL allows. A denial is stronger than any permission.",
		Tabs: ruleTabs(r, user), Command: command("acl", "list"), Template: "acls", Data: view,
	}
	if user != "" {
		p.Title, p.Crumbs, p.Command = "ACLs of "+user, []anchor{{Label: "ACLs", URL: "acls"}}, commandOn("acl list", user)
	}
	if view.Enabled {
		p.Buttons = []anchor{{Label: "Add ACLs", URL: href("acl-add", "user", fieldText(user)), Tone: "primary"}}
		if user != "" && view.Total > 0 {
			p.Buttons = append(p.Buttons, anchor{Label: "Remove all ACLs", URL: href("acl-remove", "user", user), Tone: "danger"})
		}
	}
	return p, nil
}

// selectedRules returns the ACLs that a request names, without their user, groups and transactional
// IDs. A form has lists of those, and a link one exact name.
func selectedRules(r *request) api.RuleSelection {
	return api.RuleSelection{
		Permission: r.param("permission"), Operations: words(r.param("operations")), Topics: words(r.param("topics")),
		Cluster: r.param("cluster") == "true", Literal: r.param("literal") == "true", Host: r.param("host"),
	}
}

// ruleCommand returns the subcommand of `chronik acl` with the arguments for a selection.
func ruleCommand(subcommand string, s api.RuleSelection, flags ...string) string {
	named := func(flag string, names []string) {
		for _, name := range names {
			if strings.ContainsAny(name, ",\"\r\n") { // the flags take lists in CSV
				name = `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
			}
			flags = append(flags, flag, name)
		}
	}
	named("--group", s.Groups)
	named("--transactional-id", s.TransactionalIDs)
	if s.Cluster {
		flags = append(flags, "--cluster")
	}
	if s.Literal {
		flags = append(flags, "--literal")
	}
	if s.Host != "" {
		flags = append(flags, "--host", s.Host)
	}
	args := []string{s.User}
	if len(s.Operations) > 0 {
		args = slices.Concat(args, []string{strings.Join(s.Operations, ",")}, s.Topics)
	}
	if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		return command(slices.Concat([]string{"acl", subcommand}, flags, []string{"--"}, args)...)
	}
	return command(slices.Concat([]string{"acl", subcommand}, args, flags)...)
}

func operationOptions() (options []option) {
	for name := range strings.FieldsSeq("read write create delete alter describe describe-configs alter-configs idempotent-write cluster-action all") {
		options = append(options, option{Value: name})
	}
	return options
}

func addRules(r *request) (*form, error) {
	const listHelp = `Here and below, separate names by commas, and quote a name that has one: "a,b".`
	return &form{
		Title: "Add ACLs", Verb: "Add the ACLs", Crumbs: []anchor{{Label: "ACLs", URL: "acls"}},
		Intro: "A consumer needs read on its topics and its group, a producer write on its topics.",
		Fields: []field{
			{Name: "user", Label: "User", Required: true, Help: "* is everyone, and Role:NAME a role. " + listHelp},
			{Name: "permission", Label: "Permission", Kind: "select", Required: true, Options: []option{{"allow", "Allow"}, {"deny", "Deny"}}},
			{Name: "operations", Label: "Operations", Required: true, Placeholder: "read, write", Options: operationOptions()},
			{Name: "topics", Label: "Topics", Placeholder: "orders, payments-*",
				Help: "Here and below, a * at the end stands for all names that begin with the rest."},
			{Name: "group", Label: "Consumer groups", Placeholder: "billing, audit-*"},
			{Name: "transactional_id", Label: "Transactional IDs"},
			{Name: "cluster", Label: "The cluster itself", Kind: "checkbox", Help: "Its nodes, users, ACLs and quotas."},
			{Name: "host", Label: "Only from this IP address"},
		},
		Change: func() (change, error) { return newRules(r) },
	}, nil
}

// newRules returns the change for the form of addRules. /v1 takes one user at a time.
func newRules(r *request) (change, error) {
	users, s := userNames(r.param("user")), selectedRules(r)
	if len(users) == 0 {
		return change{}, badField("user", "required")
	}
	s.Groups, s.TransactionalIDs = names(r.param("group")), names(r.param("transactional_id"))
	result := new(changedRules)
	c := change{
		Result: result, Details: "acl-changes", Outcome: accessOutcome(&result.ResultView),
		Will: "These ACLs will apply at once.", Did: "These ACLs apply now.",
		Next: anchor{Label: "Show the user's ACLs", URL: href("acls", "user", users[0])},
	}
	if len(users) > 1 {
		c.Next = anchor{Label: "Show all ACLs", URL: "acls"}
	}
	var commands []string
	for _, s.User = range users {
		commands = append(commands, ruleCommand(s.Permission, s))
	}
	if !slices.Contains(commands, "") {
		c.Command = strings.Join(commands, " && ")
	}
	c.Run = func(dryRun bool) error {
		for i, user := range users {
			s.User = user
			var one api.ResultView
			err := change{Method: http.MethodPost, Path: v1("acls"), Body: s, Result: &one}.run(r, dryRun)
			if err != nil && i > 0 && !dryRun {
				return fmt.Errorf("%w; only the ACLs of %s were added", err, join(users[:i]))
			} else if err != nil {
				return err
			}
			result.Rules = append(result.Rules, one.Rules...)
			result.Notes = slices.Compact(append(result.Notes, one.Notes...))
		}
		return nil
	}
	return c, nil
}

func removeRules(r *request) (*form, error) {
	return &form{
		Title: "Remove ACLs", Verb: "Remove the ACLs", Danger: true, Crumbs: []anchor{{Label: "ACLs", URL: "acls"}},
		Change: func() (change, error) {
			s := selectedRules(r)
			s.User = r.param("user")
			if group := r.param("group"); group != "" {
				s.Groups = []string{group}
			}
			if id := r.param("transactional_id"); id != "" {
				s.TransactionalIDs = []string{id}
			}
			if len(s.Operations) == 0 && len(s.Topics) > 0 { // the command line cannot express this selection
				return change{}, badField("operations", "required with topics")
			}
			var flags []string
			if s.Permission != "" {
				flags = []string{"--permission", s.Permission}
			}
			result := new(changedRules)
			return change{
				Method: http.MethodDelete, Path: v1("acls"), Body: s, Result: result, Details: "acl-changes",
				Shown: func() any { return result.Rules }, Outcome: accessOutcome(&result.ResultView),
				Command: ruleCommand("remove", s, flags...), Will: "These ACLs will be removed.", Did: "These ACLs were removed.",
			}, nil
		},
	}, nil
}

// whyView is the data of the page that explains a decision.
type whyView struct {
	Fields   []field
	Decision *api.DecisionView
	Err      error
}

// Rule returns the deciding ACL, if there is one, for the table.
func (v whyView) Rule() []ruleRow {
	if v.Decision.Rule == nil {
		return nil
	}
	return []ruleRow{{*v.Decision.Rule}}
}

func whyPage(r *request) (*page, error) {
	view := whyView{Fields: []field{
		{Name: "user", Label: "User", Required: true},
		{Name: "operation", Label: "Operation", Kind: "select", Options: operationOptions()},
		{Name: "resource", Label: "Resource", Kind: "select", Options: []option{
			{"topic", "Topic"}, {"group", "Consumer group"}, {"transactional_id", "Transactional ID"}, {"cluster", "The cluster"}}},
		{Name: "name", Label: "Name"},
		{Name: "host", Label: "From the IP address", Placeholder: "any"},
		{Name: "role", Label: "Role in the token", Placeholder: "none"},
	}}
	given, labels := map[string]string{}, map[string]string{}
	for i, each := range view.Fields {
		view.Fields[i].Value = r.param(each.Name)
		given[each.Name], labels[each.Name] = unquoted(r.param(each.Name)), each.Label
	}
	p := &page{Title: "ACLs", Subtitle: "Find out whether a user may do something, and which ACL decides.",
		Tabs: ruleTabs(r, given["user"]), Template: "acl-why", Data: &view}
	if given["user"] == "" || given["operation"] == "" {
		return p, nil
	}
	s := api.RuleSelection{User: given["user"], Operations: []string{given["operation"]}, Host: given["host"]}
	resource, name := cmp.Or(r.param("resource"), "topic"), given["name"]
	switch resource {
	case "topic":
		s.Topics = []string{name}
	case "group":
		s.Groups = []string{name}
	case "transactional_id":
		s.TransactionalIDs = []string{name}
	case "cluster":
		s.Cluster, name = true, "true"
	default:
		return nil, badField("resource", "want topic, group, transactional_id or cluster")
	}
	answer := load[api.DecisionsView](r, href(v1("acls", "why"), "user", s.User, "operation", s.Operations[0], resource, name,
		"host", s.Host, "role", given["role"]))
	if view.Err = labelled(answer.Err, labels); view.Err != nil {
		p.Status = statusOf(view.Err)
		return p, nil
	}
	var flags []string
	if role := given["role"]; role != "" {
		flags = []string{"--role", role}
	}
	view.Decision, p.Command = &answer.Value.Decisions[0], ruleCommand("why", s, flags...)
	return p, nil
}
