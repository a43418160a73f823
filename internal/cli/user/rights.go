package user

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/acl"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
)

// Permissions belong to a name, not to a password. They outlast a user, and pass to the next one
// who gets the name.

// clusterRights are the permissions of all names.
type clusterRights struct {
	set   *acl.Set
	super []string // principals
}

// askRights returns the permissions. If they are unknown, it says so, and returns none: a change
// of a user does not depend on them.
func askRights(ctx context.Context, cmd *cobra.Command, a admin.Client) clusterRights {
	set, err := a.Permissions(ctx)
	if err != nil {
		// Without access control, nobody has any. A denial would also stop the change.
		if !errors.Is(err, kerr.SecurityDisabled) && !admin.Denied(err) {
			output.Note(cmd, "the ACLs and roles of the name are unknown: %v", err)
		}
		return clusterRights{set: new(acl.Set)}
	}
	super, _ := a.SuperUsers(ctx) // this needs a permission that managing users does not
	return clusterRights{set, super}
}

// rights are the permissions of one name.
type rights struct {
	name  string
	super bool
	roles []string
	rules []acl.Rule // those of the name, and of its roles
}

func (c clusterRights) of(name string) rights {
	r := rights{name: name, roles: c.set.RolesOf(acl.Principal(name), nil)}
	principals := []string{acl.Principal(name)}
	for _, role := range r.roles {
		principals = append(principals, acl.RolePrefix+role)
	}
	r.super = slices.ContainsFunc(principals, func(p string) bool { return slices.Contains(c.super, p) })
	for rule := range c.set.Rules() {
		if slices.Contains(principals, rule.Principal) {
			r.rules = append(r.rules, rule)
		}
	}
	return r
}

// note lists the rights, and reports whether there are any.
func (r rights) note(cmd *cobra.Command) bool {
	if r.super {
		output.Note(cmd, "the name %s is that of a super user", r.name)
	}
	for _, role := range r.roles {
		output.Note(cmd, "the name %s has the role %s; `chronik role remove %s %s` ends that",
			r.name, role, shell.Word(role), shell.Word(r.name))
	}
	for _, rule := range r.rules {
		output.Note(cmd, "the name %s has the ACL %v", r.name, rule)
	}
	if slices.ContainsFunc(r.rules, func(rule acl.Rule) bool { return rule.Principal == acl.Principal(r.name) }) {
		output.Note(cmd, "`chronik acl remove %s` removes the name's own ACLs", shell.Word(r.name))
	}
	return r.super || len(r.roles)+len(r.rules) > 0
}

// noteRemaining lists the rights that a removed user leaves behind.
func (r rights) noteRemaining(cmd *cobra.Command) {
	if r.note(cmd) {
		output.Note(cmd, "these permissions remain, and would pass to a new user %s", r.name)
	}
}

func addRightsQuestion(cmd *cobra.Command) input.Question {
	cmd.Long += `

If ACLs or roles name the user already, perhaps because an earlier user had the
name, the command lists them. On a terminal, it asks before it hands them on.`
	question := input.AddQuestion(cmd)
	cmd.Flag("yes").Usage = "on a terminal, do not ask before the user gets the ACLs and roles of the name"
	return question
}

// askToHandOn lists the rights that a new user would get, and asks a person whether that is meant.
func askToHandOn(cmd *cobra.Command, c *connect.Flags, question input.Question, name string) error {
	inherits := false
	err := c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		known, err := a.Mechanisms(ctx, name)
		if err == nil && len(known) == 0 { // otherwise the user is refused
			inherits = askRights(ctx, cmd, a).of(name).note(cmd)
		}
		return err
	})
	if err != nil || !inherits {
		return err
	}
	if !question.Due() && !question.Answered() {
		output.Note(cmd, "the new user gets these permissions; without a terminal, the command does not ask")
	}
	return question.Ask("give the new user " + name + " these permissions")
}
