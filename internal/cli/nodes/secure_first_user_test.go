package nodes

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
	"chronik/internal/testing/clitest/harness"
)

// TestFirstUser: the first super user of a cluster is part of it from the start on. Later starts
// need neither its name nor its password.
func TestFirstUser(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		start := func(args ...string) (*harness.Node, string) {
			t.Helper()
			p := harness.StartNode(t, append([]string{"--data", dir, "--kafka", "sasl://127.0.0.1:0", "--set", "acl=true"}, args...)...)
			line, err := p.Stdout.ReadString('\n')
			_, addr, found := strings.Cut(line, "sasl://")
			if err != nil || !found {
				t.Fatalf("first line %q, %v\n%s", line, err, &p.Stderr)
			}
			addr, _, _ = strings.Cut(addr, " ")
			return p, addr
		}
		p := harness.StartNode(t, "--data", dir, "--first-user", "root") // standard input is empty
		if code := p.Wait(); code != exit.Invalid || !strings.Contains(p.Stderr.String(), "first.user.password.file") {
			t.Fatalf("without a password: exit code %d: %s", code, &p.Stderr)
		}

		t.Setenv(input.EnvNewPassword, "of root")
		p, addr := start("--first-user", "root")
		t.Setenv(input.EnvNewPassword, "of alice")
		t.Setenv(connect.EnvUser, "root")
		t.Setenv(connect.EnvPassword, "of root")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "acl super", Want: "=PRINCIPAL  FROM\nUser:root  cluster\n"},
			{Args: "acl why root write orders", Want: "because: User:root is in super.users\n"},
			{Args: "acl super remove root", Code: 1, Want: "needs a super user"},
			{Args: "user remove root", Code: 1, Want: "run `chronik acl super remove root` first"},
			{Args: "user add alice", Want: "added user alice"},
			{Args: "acl super remove alice", Code: 1, Want: "User:alice is no super user"},
			{Args: "acl super add alice bob", Want: "=User:alice is a super user\nUser:bob is a super user\n"},
			{Args: "acl super remove root bob", Want: "=User:root is no super user of the cluster any more\nUser:bob is no super user of the cluster any more\n"},
			{Args: "acl list", Code: 1, Want: "User:root lacks the permission DESCRIBE"},
		})
		p.Stop(t)

		t.Setenv(input.EnvNewPassword, "")
		p, addr = start("--set", "super.users=User:other")
		t.Setenv(connect.EnvUser, "alice")
		t.Setenv(connect.EnvPassword, "of alice")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "acl super", Want: "=PRINCIPAL   FROM\nUser:alice  cluster\nUser:other  node 1\n"},
			{Args: "acl why other write orders", Want: "because: User:other is in super.users\n"},
			{Args: "user remove root", Want: "removed user root"},
		})
		p.Stop(t)
	})
}

// TestSecurePassword: --secure adds the first user to an existing node, keeps a password that was
// changed since, and sets the one in a changed file.
func TestSecurePassword(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "dätä")
		p := harness.StartNode(t, "--data", dir)
		if _, err := p.Stdout.ReadString('\n'); err != nil {
			t.Fatalf("%v\n%s", err, &p.Stderr)
		}
		stop := func() {
			t.Helper()
			p.Stop(t)
		}
		stop()
		with := " --command-config " + filepath.Join(dir, secure.Dir, "admin.properties")
		var addr string
		p, addr = harness.StartSecure(t, dir)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "acl super" + with, Want: "User:admin  cluster\n"},
			{Stdin: "another\n", Args: "user password admin" + with, Want: "changed"},
			{Args: "user list" + with, Code: 1, Want: "SASL_AUTHENTICATION_FAILED"},
		})
		stop()
		p, addr = harness.StartSecure(t, dir)
		harness.RunSteps(t, addr, []harness.Step{{Args: "user list" + with, Code: 1, Want: "SASL_AUTHENTICATION_FAILED"}})
		stop()
		if err := os.WriteFile(filepath.Join(dir, secure.Dir, "admin.password"), []byte("\ufeff a \"third\" \\one \\u0041ß\r\nnot this line\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		p, addr = harness.StartSecure(t, dir)
		harness.RunSteps(t, addr, []harness.Step{{Args: "user list" + with, Want: "admin"}})
		stop()
	})
}
