package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/lists"
)

// DenialNotes returns a warning for each of these principals that has a DENY, itself or through a
// role, but that the cluster does not know. Unlike a misspelled ALLOW, a misspelled DENY goes
// unnoticed. It is no error, because tokens, tickets and certificates bring further names.
func (c Client) DenialNotes(ctx context.Context, permissions *acl.Set, principals []string) (notes []string) {
	denied := map[string]bool{}
	for _, principal := range permissions.DeniedPrincipals() {
		denied[principal] = true
	}
	filled := map[string]bool{}    // the roles with members
	similar := map[string]string{} // the same by their names in lower case
	for _, m := range permissions.Members() {
		role := acl.RolePrefix + m.Role
		denied[m.Principal] = denied[m.Principal] || denied[role]
		filled[role] = true
		similar[strings.ToLower(m.Role)] = role
	}
	users := sync.OnceValues(func() ([]string, error) { return c.userNames(ctx) })
	for _, principal := range lists.Set(principals) {
		if !denied[principal] || filled[principal] {
			continue
		}
		kind, name, _ := strings.Cut(principal, ":")
		hint := ""
		if role := similar[strings.ToLower(name)]; role != "" {
			hint = " (did you mean " + role + "?)"
		}
		switch {
		case kind == "Role":
			notes = append(notes, fmt.Sprintf("the role %s has no members%s, so its denials apply only to OAuth tokens that list it, "+
				"and to no delegation token", name, hint))
		case kind != "User":
			notes = append(notes, fmt.Sprintf("the denials of %s apply to nobody%s: a principal begins with User: or Role:", principal, hint))
		case name != acl.Any && name != "ANONYMOUS" && !strings.Contains(name, "="): // "=" marks a certificate
			known, err := users()
			if _, found := slices.BinarySearch(known, name); err == nil && !found {
				notes = append(notes, fmt.Sprintf("the cluster has no user %s%s, so its denials apply only if a certificate, a token, "+
					"Kerberos or sasl.jaas.config gives that name", name, hint))
			}
		}
	}
	return notes
}

// NewDenialNotes is DenialNotes for new ACLs. It returns none if the ACLs cannot be read.
func (c Client) NewDenialNotes(ctx context.Context, added []acl.Rule) []string {
	principals := new(acl.Set).With(added, nil).DeniedPrincipals()
	if len(principals) == 0 {
		return nil
	}
	permissions, err := c.Permissions(ctx)
	if err != nil {
		return nil
	}
	return c.DenialNotes(ctx, permissions.With(added, nil), principals)
}

// userNames returns the users with a password in the cluster, sorted.
func (c Client) userNames(ctx context.Context) ([]string, error) {
	resp, err := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest().RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	names := lists.Map(resp.Results, func(r kmsg.DescribeUserSCRAMCredentialsResponseResult) string { return r.User })
	return lists.Set(names), Err(resp.ErrorCode, resp.ErrorMessage)
}
