package nodes

import (
	"os"
	"path/filepath"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestUserCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, dir, stop := harness.PlainNode(t)
		file := filepath.Join(t.TempDir(), "password")
		if err := os.WriteFile(file, []byte("secret\r\nsecond line\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "user list", Want: "=USER  MECHANISMS\n"},
			{Args: "user add alice", Code: 2, Want: "has no password"},
			{Args: "user add alice --new-password-file nothere", Code: 2, Want: "open nothere"},
			{Stdin: "secret\n", Args: "user add alice", Want: "=added user alice\n"},
			{Stdin: "secret\n", Args: "user add alice", Code: 1, Want: "chronik user password alice"},
			{Args: "user password alice --new-password-file " + file, Want: "=changed the password of user alice\n"},
			{Args: "user password bob --new-password-file " + file, Code: 1, Want: "unknown user bob"},
			{Args: "user list", Want: "=USER   MECHANISMS\nalice  SCRAM-SHA-256, SCRAM-SHA-512\n"},
			{Args: "user list --json", Want: `"name": "alice"`},
			{Args: "user remove alice bob", Code: 1, Want: "removed user alice\nchronik: unknown user bob"},
			{Args: "user list --json", Want: "=[]\n"},
			{Args: "acl list", Code: 1, Want: "SECURITY_DISABLED: access control is off"},
			{Args: "acl allow alice read orders", Code: 1, Want: "set acl=true"},
			{Stdin: "secret\n", Args: "user add carol", Want: "=added user carol\n"},
		})
		stop()
		harness.RunSteps(t, addr, []harness.Step{{Args: "log dump " + dir, Want: "user carol: SCRAM-SHA-512 with 8192 iterations\n"}})
	})
}

func TestACLCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		p := harness.StartNode(t, "--data", filepath.Join(t.TempDir(), "data"), "--set", "acl=true", "--set", "super.users=User:ANONYMOUS;User:root")
		harness.RunSteps(t, p.Ready(t), []harness.Step{
			{Args: "acl list", Want: "=PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  HOST\n"},
			{Args: "acl allow alice read,describe orders --group billing", Want: "=ALLOW User:alice READ on topic orders\nALLOW User:alice READ on group billing\n" +
				"ALLOW User:alice DESCRIBE on topic orders\nALLOW User:alice DESCRIBE on group billing\n"},
			{Args: "acl allow bob write orders-* --host 10.0.0.1", Want: "=ALLOW User:bob WRITE on topics that begin with orders- from 10.0.0.1\n"},
			{Args: "acl deny * write orders-audit", Want: "=DENY User:* WRITE on topic orders-audit\n"},
			{Args: "acl allow spark create-tokens --tokens-of CN=a,O=b", Want: "=ALLOW User:spark CREATE_TOKENS on user User:CN=a,O=b\n"},
			{Args: "acl allow spark describe --delegation-token *", Want: "=ALLOW User:spark DESCRIBE on every delegation token\n"},
			{Args: "acl why spark create-tokens --tokens-of root", Want: "refused: User:spark CREATE_TOKENS on user User:root"},
			{Args: "acl remove spark --tokens-of CN=a,O=b", Want: "=removed: ALLOW User:spark CREATE_TOKENS on user User:CN=a,O=b\n"},
			{Args: "acl allow alice fly orders", Code: 2, Want: `unknown operation "fly"`},
			{Args: "acl allow alice read", Code: 2, Want: "no resource given"},
			{Args: "acl allow alice read orders --host example.org", Code: 2, Want: "neither an IP address nor *"},
			{Args: "acl list bob", Want: "User:bob   allow       write      topic     orders-*  10.0.0.1\n"},
			{Args: "acl list alice --json", Want: `"pattern": "literal"`},
			{Args: "acl why alice write orders/3", Want: "=refused: User:alice WRITE on topic orders\n  because: no ACL allows it\n"},
			{Args: "acl why alice read orders/x", Code: 2, Want: "want TOPIC or TOPIC/PARTITION"},
			{Args: "acl why alice describe orders", Want: "  because: ALLOW User:alice DESCRIBE on topic orders\n"},
			{Args: "acl why bob write orders-eu --host 10.0.0.1", Want: "allowed: User:bob WRITE on topic orders-eu from 10.0.0.1\n  because: ALLOW User:bob WRITE on topics that begin with orders-"},
			{Args: "acl why bob write orders-audit --host 10.0.0.1 --json", Want: `"reason": "DENY User:* WRITE on topic orders-audit"`},
			{Args: "acl why root write orders-audit", Want: "allowed: User:root WRITE on topic orders-audit\n  because: User:root is in super.users\n"},
			{Args: "acl remove alice write orders", Code: 1, Want: "no such ACL"},
			{Args: "acl remove alice read orders --permission deny", Code: 1, Want: "no such ACL"},
			{Args: "acl remove alice read orders --permission both", Code: 2, Want: "want allow or deny"},
			{Args: "acl remove alice read orders", Want: "=removed: ALLOW User:alice READ on topic orders\n"},
			{Args: "acl remove alice --host 10.0.0.9", Code: 1, Want: "no such ACL"},
			{Args: "acl remove alice --group billing", Want: "=removed: ALLOW User:alice READ on group billing\nremoved: ALLOW User:alice DESCRIBE on group billing\n"},
			{Args: "acl remove alice", Want: "=removed: ALLOW User:alice DESCRIBE on topic orders\n"},
			{Args: "acl remove *", Want: "=removed: DENY User:* WRITE on topic orders-audit\n"},
			{Args: "acl list alice", Want: "=PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  HOST\n"},
		})
	})
}
