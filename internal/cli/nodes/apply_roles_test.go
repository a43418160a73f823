package nodes

import (
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestApplyRoles(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const file = `
roles:
  admins: {members: [ANONYMOUS, secret.password]}
  interns: {members: [bob]}
acls:
- {role: admins, allow: all, cluster: true}
- {role: interns, deny: alter, cluster: true}
- {principal: "Role:*", allow: read, topics: a}
- {principal: "User:Role:x", allow: read, topics: a}
`
		addr := openNode(t, "--set", "super.users=", "--set", "allow.everyone.if.no.acl.found=true")
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: file, Args: "apply - --dry-run", Code: 5, Want: "+ member User:bob in Role:interns\n+ member User:ANONYMOUS in Role:admins"},
			{Args: "role list --json", Want: "=[]\n"},
			{Stdin: file, Args: "apply -", Want: "applied"},
			{Stdin: file, Args: "apply - --prune", Want: "=no changes\n"},
			{Stdin: "roles: {}", Args: "apply -", Want: "kept: member"},
			{Stdin: "roles: {}", Args: "apply - --prune --yes", Code: 1, Want: "would lock out you"},
			{Stdin: "acls: {user: bob, allow: all, cluster: true}", Args: "apply - --prune --yes", Code: 1, Want: "would lock out you"},
			{Stdin: "roles: {interns: {members: ANONYMOUS}}", Args: "apply -", Code: 1, Want: "would lock out you"},
			{Stdin: "roles: {interns: }", Args: "apply -", Code: 2, Want: "want members"},
			{Stdin: "roles: {interns: {members: ['*']}}", Args: "apply -", Code: 2, Want: "* cannot be a member"},
			{Stdin: "acls: {role: a, user: b, allow: read, topics: a}", Args: "apply -", Code: 2, Want: "only one of"},
			{Stdin: "roles: {admins: {members: ANONYMOUS}}", Args: "apply - --prune --yes", Want: "- member User:bob in Role:interns"},
			{Args: "role list bob --json", Want: "=[]\n"},
		})
		exported := harness.ExportedState(t, addr)
		harness.RunSteps(t, openNode(t), []harness.Step{
			{Stdin: exported, Args: "apply -", Want: "+ member User:ANONYMOUS in Role:admins"},
			{Args: "export", Want: "=" + exported},
		})
	})
}

func TestApplyNotesDenialsOfNobody(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		file := func(who string) string {
			return "roles: {interns: {members: ian}}\nacls: {" + who + ", deny: read, topics: payroll}"
		}
		const dry = "apply - --dry-run"
		harness.RunSteps(t, openNode(t), []harness.Step{
			{Stdin: file("role: Interns"), Args: dry, Code: 5, Want: "the role Interns has no members (did you mean Role:interns?)"},
			{Stdin: file("user: interns"), Args: dry, Code: 5, Want: "no user interns (did you mean Role:interns?)"},
			{Stdin: file("principal: 'Group:interns'"), Args: dry, Code: 5, Want: "Group:interns apply to nobody"},
			{Stdin: file("role: interns"), Args: "apply -", Want: "applied\nchronik: the cluster has no user ian"},
			{Stdin: "roles: {}", Args: "apply - --prune --yes", Want: "the role interns has no members"},
		})
	})
}
