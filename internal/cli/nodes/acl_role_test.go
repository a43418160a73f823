package nodes

import (
	"path/filepath"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestRoleCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		n := harness.StartNode(t, "--data", filepath.Join(t.TempDir(), "data"), "--set", "acl=true", "--set", "super.users=User:ANONYMOUS")
		harness.RunSteps(t, n.Ready(t), []harness.Step{
			{Args: "role add billing alice User:bob", Want: "added: User:bob in Role:billing"},
			{Args: "role add billing Role:other", Code: 2, Want: "contains only users"},
			{Args: "acl allow Role:billing read orders", Want: "ALLOW Role:billing READ"},
			{Args: "acl deny Role:interns read orders"},
			{Args: "acl why alice read orders", Want: "ALLOW Role:billing READ on topic orders, and User:alice is a member of Role:billing"},
			{Args: "acl why alice read orders --role interns", Want: "DENY Role:interns READ on topic orders, and the token of User:alice"},
			{Args: "acl why alice read orders --role billing,interns", Want: `no ACL names the role "billing,interns"`},
			{Args: "acl deny interns write orders", Want: "the role is Role:interns"},
			{Args: "acl allow INTERNS write orders"},
			{Args: "acl why INTERNS write orders", Want: "a node with a GSSAPI listener refuses this: DENY User:interns"},
			{Args: "acl deny role:billing write orders", Want: "the role is Role:billing"},
			{Args: "role list Role:billing", Want: "User:alice; User:bob"},
			{Args: "user add bob", Stdin: "of bob\n", Want: "bob has the role billing"},
			{Args: "user remove bob", Want: "bob has the role billing"},
			{Args: "role remove billing alice bbo", Code: 1, Want: "User:bbo is not a member"},
			{Args: "role list", Want: "User:alice; User:bob"},
			{Args: "role remove Role:billing alice", Want: "removed: User:alice"},
			{Args: "acl why alice read orders", Want: "no ACL allows it"},
			{Args: "acl super add Role:billing"},
			{Args: "acl why bob delete orders", Want: "Role:billing is in super.users, and User:bob is a member"},
		})
		open, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, open, []harness.Step{{Args: "role add billing alice", Code: 1, Want: "acl=true"}})
	})
}
