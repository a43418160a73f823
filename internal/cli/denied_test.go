package cli

import (
	"path/filepath"
	"testing"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// Each refusal names its cause: the login, TLS, or the resource and the right.
func TestRefusalsNameTheirCause(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		_, addr := harness.StartSecure(t, dir)
		admin := " -b " + addr + " --command-config " + filepath.Join(dir, secure.Dir, "admin.properties")
		alice := " --user alice --tls-ca " + filepath.Join(dir, secure.Dir, "ca.crt")
		t.Setenv(input.EnvNewPassword, "first")
		t.Setenv(connect.EnvPassword, "first")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "acl allow alice describe orders" + admin, Want: "the cluster has no user alice; `chronik user add alice`", Advice: true},
			{Args: "user add alice" + admin, Want: "=added user alice\n"},
			{Args: "topic create orders hidden" + admin, Want: "created orders"},
			{Stdin: "x\n", Args: "produce orders" + alice, Code: 1, Want: "needs the permission WRITE on topic orders\n`chronik acl why alice write orders`"},
			{Args: "consume hidden" + alice, Code: 1, Want: "needs the permission READ on topic hidden\n"},
			{Args: "consume orders --group billing" + alice, Code: 1, Want: "READ on group billing\n`chronik acl why alice read --group billing`"},
			{Args: "group delete it's" + alice, Code: 1, Want: "DELETE on group it's\n`chronik acl why alice delete --group 'it'\\''s'`"},
			{Args: "group describe billing" + alice, Code: 1, Want: "DESCRIBE on group billing\n"},
			{Args: "group describe billing" + admin, Code: 1, Want: "unknown group billing"},
			{Args: "cluster status" + alice, Code: 1, Want: "lacks the permission DESCRIBE on the cluster"}, // also on the node's host
			{Args: "cluster status --check" + admin, Want: "1 of 1 brokers live"},
			{Args: "acl super add ghost" + admin, Want: "the cluster has no user ghost", Advice: true},
			{Args: "acl super" + alice, Code: 1, Want: "DESCRIBE_CONFIGS on the cluster"},
			{Args: "quota list" + alice, Code: 1, Want: "DESCRIBE_CONFIGS on the cluster"},
			{Args: "topic delete orders" + alice, Code: 1, Want: "lacks the permission DELETE on the topic\n`chronik acl why alice delete orders`"},
		})
		if _, _, stderr := harness.Run(t, "acl", "allow", "alice", "all", "--cluster", "-b", addr, "--command-config", filepath.Join(dir, secure.Dir, "admin.properties")); stderr != "" {
			t.Errorf("a rule for a known user: %s", stderr)
		}
		// Users can end their own connections, and remove themselves.
		t.Setenv(input.EnvNewPassword, "second")
		harness.RunSteps(t, addr+","+harness.DeadAddress, []harness.Step{
			{Args: "user password alice --end-connections" + alice, Want: "=changed the password of user alice and ended its connections\n"},
			{Args: "topic list" + alice, Code: 1, Want: "Check --user, the password"},
			{Args: "cluster status" + alice, Code: 1, Want: "Check --user, the password"},
			{Args: "topic list", Code: 1, Want: "set --tls or --tls-ca"},
			{Args: "topic list --tls", Code: 1, Want: "Set --tls-ca"},
		})
		t.Setenv(connect.EnvPassword, "second")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic list --sasl-mechanism SCRAM-SHA-512" + alice, Want: "orders"},
			{Args: "user remove alice" + alice, Want: "=removed user alice\n"},
			{Args: "user list" + admin, Want: "=USER   MECHANISMS\nadmin  SCRAM-SHA-256, SCRAM-SHA-512\n"},
		})
	})
}
