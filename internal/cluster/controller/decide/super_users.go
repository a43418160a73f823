package decide

import (
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// checkSuperUsers rejects the removal of a super user if it could lock everybody out. The removal
// is allowed if a remaining super user has a password in this cluster, or the command asserts that
// one can log in (SuperUserRemains).
func (s State) checkSuperUsers(c metadata.SetConfig, before string) error {
	value, named := c.Values[metadata.SuperUsersKey]
	after := ""
	if value != nil {
		after = *value
	}
	if !named && !c.Replace || after == before {
		return nil
	}
	if after != "" && c.Resource != (metadata.Resource{Type: metadata.BrokerResource}) {
		return kafka.ErrInvalidRequest.With("%s can be set only for all brokers", metadata.SuperUsersKey)
	}
	if at := s.Image.Level(); after != "" && at < SuperUsersLevel {
		return kafka.ErrUnsupportedVersion.With("the cluster has super users from level %d on, and is at level %d; set %s in the configuration of its nodes, "+
			"or run `chronik cluster upgrade` once all nodes run this release", SuperUsersLevel, at, metadata.SuperUsersKey)
	}
	remaining := acl.Principals(after)
	removes := slices.ContainsFunc(acl.Principals(before), func(p string) bool { return !slices.Contains(remaining, p) })
	if !removes || c.SuperUserRemains || slices.ContainsFunc(remaining, s.Image.HasPassword) {
		return nil
	}
	if len(remaining) == 0 {
		return kafka.ErrPolicyViolation.With("the cluster needs a super user, or nobody could change its users and ACLs: add another one first")
	}
	return kafka.ErrPolicyViolation.With("%s would be the only super users, "+
		"and none of them has a password in this cluster: do this as one of them, so that it is certain "+
		"that they can log in", strings.Join(remaining, ", "))
}

// keepPassword refuses to delete the last password of a super user: the user may be the only super
// user, and a later user of the same name would inherit the permissions.
func (s State) keepPassword(c metadata.ScramChange) error {
	principal := "User:" + c.User.Name
	if c.Credential.Iterations != 0 || !slices.Contains(s.Image.ACLs().SuperUsers(), principal) {
		return nil
	}
	for _, mechanism := range []string{metadata.ScramSHA256, metadata.ScramSHA512} {
		if _, ok := s.Image.ScramCredential(c.User.Name, mechanism); ok && mechanism != c.User.Mechanism {
			return nil
		}
	}
	return kafka.ErrPolicyViolation.With("%s is a super user of the cluster: run `chronik acl super remove %s` first", principal, c.User.Name)
}
