package cli

import (
	"path/filepath"
	"testing"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest"
)

// Each refusal names its cause: the login, TLS, or the resource and the right.
func TestRefusalsNameTheirCause(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		_, addr := startSecure(t, dir)
		admin := " -b " + addr + " --command-config " + filepath.Join(dir, secure.Dir, "admin.properties")
		alice := " --user alice --tls-ca " + filepath.Join(dir, secure.Dir, "ca.crt")
		t.Setenv(input.EnvNewPassword, "first")
		t.Setenv(connect.EnvPassword, "first")
		runSteps(t, addr, []step{
			{args: "acl allow alice describe orders" + admin, want: "note: the cluster has no user alice; `chronik user add alice`"},
			{args: "user add alice" + admin, want: "=added user alice\n"},
			{args: "topic create orders hidden" + admin, want: "created orders"},
			{stdin: "x\n", args: "produce orders" + alice, code: 1, want: "needs the permission WRITE on topic orders\n`chronik acl why alice write orders`"},
			{args: "consume hidden" + alice, code: 1, want: "needs the permission READ on topic hidden\n"},
			{args: "consume orders --group billing" + alice, code: 1, want: "READ on group billing\n`chronik acl why alice read --group billing`"},
			{args: "group delete it's" + alice, code: 1, want: "DELETE on group it's\n`chronik acl why alice delete --group 'it'\\''s'`"},
			{args: "group describe billing" + alice, code: 1, want: "DESCRIBE on group billing\n"},
			{args: "group describe billing" + admin, code: 1, want: "unknown group billing"},
			{args: "cluster status" + alice, code: 1, want: "lacks the permission DESCRIBE on the cluster"}, // also on the node's host
			{args: "cluster status --check" + admin, want: "1 of 1 brokers live"},
			{args: "acl super add ghost" + admin, want: "note: the cluster has no user ghost"},
			{args: "acl super" + alice, code: 1, want: "DESCRIBE_CONFIGS on the cluster"},
			{args: "quota list" + alice, code: 1, want: "DESCRIBE_CONFIGS on the cluster"},
			{args: "topic delete orders" + alice, code: 1, want: "lacks the permission DELETE on the topic\n`chronik acl why alice delete orders`"},
		})
		if _, _, stderr := run(t, "acl", "allow", "alice", "all", "--cluster", "-b", addr, "--command-config", filepath.Join(dir, secure.Dir, "admin.properties")); stderr != "" {
			t.Errorf("a rule for a known user: %s", stderr)
		}
		// Users can end their own connections, and remove themselves.
		t.Setenv(input.EnvNewPassword, "second")
		runSteps(t, addr+","+deadAddress, []step{
			{args: "user password alice --end-connections" + alice, want: "=changed the password of user alice and ended its connections\n"},
			{args: "topic list" + alice, code: 1, want: "Check --user, the password"},
			{args: "cluster status" + alice, code: 1, want: "Check --user, the password"},
			{args: "topic list", code: 1, want: "set --tls or --tls-ca"},
			{args: "topic list --tls", code: 1, want: "Set --tls-ca"},
		})
		t.Setenv(connect.EnvPassword, "second")
		runSteps(t, addr, []step{
			{args: "topic list --sasl-mechanism SCRAM-SHA-512" + alice, want: "orders"},
			{args: "user remove alice" + alice, want: "=removed user alice\n"},
			{args: "user list" + admin, want: "=USER   MECHANISMS\nadmin  SCRAM-SHA-256, SCRAM-SHA-512\n"},
		})
	})
}
