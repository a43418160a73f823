package nodes

import (
	"path/filepath"
	"regexp"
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

// billingRole returns a file in which one user may read a topic through a role.
func billingRole(member, topic string) string {
	return "roles: {billing: {members: " + member + "}}\nacls: {role: billing, allow: read, topics: " + topic + "}"
}

func TestApplyReplacesMembers(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const admins = "roles: {admins: {members: [ANONYMOUS, eve]}}\nacls: {role: admins, allow: all, cluster: true}"
		const handedOver = "roles: {admins: {members: eve}}\nacls:\n- {role: admins, allow: read, topics: a}\n"
		const mutual = `
roles: {admins: {members: eve}, billing: {members: ANONYMOUS}}
acls: [{role: admins, allow: read, topics: a}, {role: billing, allow: all, cluster: true}]`
		const interns = "roles: {interns: {members: ian}, staff: {members: ian}}\nacls: {role: interns, deny: read, topics: a}"
		replaced := billingRole("bob", "payroll")
		addr := openNode(t, "--set", "super.users=", "--set", "allow.everyone.if.no.acl.found=true")
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: admins, Args: "apply -", Want: "applied"},
			{Stdin: billingRole("alice", "orders"), Args: "apply -", Want: "kept: acl"},
			{Stdin: billingRole("[]", "orders"), Args: "apply - --dry-run", Code: 5, Want: "- member User:alice in Role:billing"},
			{Stdin: replaced, Args: "apply -", Code: 1, Want: "Confirm with --yes"},
			{Stdin: replaced, Args: "apply - --yes", Want: "- member User:alice in Role:billing\n+ acl ALLOW Role:billing READ"},
			{Args: "role list alice --json", Want: "=[]\n"},
			{Stdin: replaced, Args: "apply - --dry-run", Want: "no changes"},

			{Stdin: interns, Args: "apply -", Want: "applied"},
			{
				Stdin: "roles: {interns: {members: []}, staff: {members: []}}\nacls: {role: interns, allow: read, topics: b}",
				Args:  "apply - --yes", Want: "- member User:ian in Role:staff\n- member User:ian in Role:interns\n+ acl",
			},

			{Stdin: handedOver, Args: "apply - --yes", Code: 1, Want: "Grant that permission"},
			{Stdin: mutual, Args: "apply - --yes", Code: 1, Want: "in a run of their own"},
			{Stdin: handedOver + "- {user: ANONYMOUS, allow: all, cluster: true}", Args: "apply - --yes", Want: "applied"},
		})
	})
}

func TestApplyFileRemovesNoMembers(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir, file := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "state.yaml")
		start := func() (p *harness.Node, addr, web string) {
			p, addr, line := harness.StartUntilHints(t, "--data", dir, "--set", "apply.file="+file,
				"--set", "acl=true", "--set", "super.users=User:ANONYMOUS")
			web = regexp.MustCompile(`HTTP ([\d.:]+)`).FindStringSubmatch(line)[1]
			harness.Eventually(t, "ready", "health", "--applied", web)
			return p, addr, web
		}
		harness.WriteState(t, file, billingRole("alice", "orders"))
		p, _, _ := start()
		p.Stop(t)
		harness.WriteState(t, file, billingRole("bob", "orders")) // no new rights, so the node is ready
		_, addr, web := start()

		harness.WriteState(t, file, billingRole("bob", "payroll"))
		harness.AwaitHealth(t, web, "Role:billing still has User:alice", true)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "apply " + file + " --dry-run", Code: 5, Want: "- member User:alice in Role:billing\n+ acl"},
			{Stdin: billingRole("bob", "orders"), Args: "apply - --yes", Want: "applied"},
		})
		harness.Eventually(t, "payroll", "acl", "list", "-b", addr)
		harness.AwaitHealth(t, web, "apply_file", false)
	})
}

// TestApplyPromotesNoLeavingMember: one edit replaces a role's member, and makes the role a super
// user.
func TestApplyPromotesNoLeavingMember(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const promoted = "cluster: {config: {super.users: ['Role:ops']}}\nroles: {ops: {members: bob}}"
		file := filepath.Join(t.TempDir(), "state.yaml")
		harness.WriteState(t, file, "roles: {ops: {members: alice}}")
		_, addr, line := harness.StartUntilHints(t, "--data", filepath.Join(t.TempDir(), "data"),
			"--set", "apply.file="+file, "--set", "acl=true", "--set", "super.users=User:ANONYMOUS")
		web := regexp.MustCompile(`HTTP ([\d.:]+)`).FindStringSubmatch(line)[1]
		harness.Eventually(t, "ready", "health", "--applied", web)

		harness.WriteState(t, file, promoted)
		harness.AwaitHealth(t, web, "Role:ops still has User:alice", true)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: promoted, Args: "apply - --yes", Want: "- member User:alice in Role:ops\n+ super user Role:ops"},
			{Stdin: promoted, Args: "apply - --dry-run", Want: "no changes"},
		})
		harness.AwaitHealth(t, web, "apply_file", false)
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
