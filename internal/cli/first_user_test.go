package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest"
)

// TestFirstUser: the first super user of a cluster is part of it from the start on. Later starts
// need neither its name nor its password.
func TestFirstUser(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		start := func(args ...string) (*running, string) {
			t.Helper()
			p := startNode(t, append([]string{"--data", dir, "--kafka", "sasl://127.0.0.1:0", "--set", "acl=true"}, args...)...)
			line, err := p.stdout.ReadString('\n')
			_, addr, found := strings.Cut(line, "sasl://")
			if err != nil || !found {
				t.Fatalf("first line %q, %v\n%s", line, err, &p.stderr)
			}
			addr, _, _ = strings.Cut(addr, " ")
			return p, addr
		}
		p := startNode(t, "--data", dir, "--first-user", "root") // standard input is empty
		if code := p.wait(); code != exit.Invalid || !strings.Contains(p.stderr.String(), "first.user.password.file") {
			t.Fatalf("without a password: exit code %d: %s", code, &p.stderr)
		}

		t.Setenv(input.EnvNewPassword, "of root")
		p, addr := start("--first-user", "root")
		t.Setenv(input.EnvNewPassword, "of alice")
		t.Setenv(connect.EnvUser, "root")
		t.Setenv(connect.EnvPassword, "of root")
		runSteps(t, addr, []step{
			{args: "acl super", want: "=PRINCIPAL  FROM\nUser:root  cluster\n"},
			{args: "acl why root write orders", want: "because: User:root is in super.users\n"},
			{args: "acl super remove root", code: 1, want: "needs a super user"},
			{args: "user remove root", code: 1, want: "run `chronik acl super remove root` first"},
			{args: "user add alice", want: "added user alice"},
			{args: "acl super remove alice", code: 1, want: "User:alice is no super user"},
			{args: "acl super add alice bob", want: "=User:alice is a super user\nUser:bob is a super user\n"},
			{args: "acl super remove root bob", want: "=User:root is no super user of the cluster any more\nUser:bob is no super user of the cluster any more\n"},
			{args: "acl list", code: 1, want: "User:root lacks the permission DESCRIBE"},
		})
		p.stop(t)

		t.Setenv(input.EnvNewPassword, "")
		p, addr = start("--set", "super.users=User:other")
		t.Setenv(connect.EnvUser, "alice")
		t.Setenv(connect.EnvPassword, "of alice")
		runSteps(t, addr, []step{
			{args: "acl super", want: "=PRINCIPAL   FROM\nUser:alice  cluster\nUser:other  node 1\n"},
			{args: "acl why other write orders", want: "because: User:other is in super.users\n"},
			{args: "user remove root", want: "removed user root"},
		})
		p.stop(t)
	})
}

// TestSecurePassword: --secure adds the first user to an existing node, keeps a password that was
// changed since, and sets the one in a changed file.
func TestSecurePassword(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "dätä")
		p := startNode(t, "--data", dir)
		if _, err := p.stdout.ReadString('\n'); err != nil {
			t.Fatalf("%v\n%s", err, &p.stderr)
		}
		stop := func() {
			t.Helper()
			p.stop(t)
		}
		stop()
		with := " --command-config " + filepath.Join(dir, secure.Dir, "admin.properties")
		var addr string
		p, addr = startSecure(t, dir)
		runSteps(t, addr, []step{
			{args: "acl super" + with, want: "User:admin  cluster\n"},
			{stdin: "another\n", args: "user password admin" + with, want: "changed"},
			{args: "user list" + with, code: 1, want: "SASL_AUTHENTICATION_FAILED"},
		})
		stop()
		p, addr = startSecure(t, dir)
		runSteps(t, addr, []step{{args: "user list" + with, code: 1, want: "SASL_AUTHENTICATION_FAILED"}})
		stop()
		if err := os.WriteFile(filepath.Join(dir, secure.Dir, "admin.password"), []byte("\ufeff a \"third\" \\one \\u0041ß\r\nnot this line\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		p, addr = startSecure(t, dir)
		runSteps(t, addr, []step{{args: "user list" + with, want: "admin"}})
		stop()
	})
}
