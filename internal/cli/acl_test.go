package cli

import (
	"os"
	"path/filepath"
	"testing"

	"chronik/internal/testing/clitest"
)

func TestUserCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, dir, stop := node(t)
		file := filepath.Join(t.TempDir(), "password")
		if err := os.WriteFile(file, []byte("secret\r\nsecond line\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		runSteps(t, addr, []step{
			{args: "user list", want: "=USER  MECHANISMS\n"},
			{args: "user add alice", code: 2, want: "has no password"},
			{args: "user add alice --new-password-file nothere", code: 2, want: "open nothere"},
			{stdin: "secret\n", args: "user add alice", want: "=added user alice\n"},
			{stdin: "secret\n", args: "user add alice", code: 1, want: "chronik user password alice"},
			{args: "user password alice --new-password-file " + file, want: "=changed the password of user alice\n"},
			{args: "user password bob --new-password-file " + file, code: 1, want: "unknown user bob"},
			{args: "user list", want: "=USER   MECHANISMS\nalice  SCRAM-SHA-256, SCRAM-SHA-512\n"},
			{args: "user list --json", want: `"name": "alice"`},
			{args: "user remove alice bob", code: 1, want: "removed user alice\nchronik: unknown user bob"},
			{args: "user list --json", want: "=[]\n"},
			{args: "acl list", code: 1, want: "SECURITY_DISABLED: access control is off"},
			{args: "acl allow alice read orders", code: 1, want: "set acl=true"},
			{stdin: "secret\n", args: "user add carol", want: "=added user carol\n"},
		})
		stop()
		runSteps(t, addr, []step{{args: "log dump " + dir, want: "user carol: SCRAM-SHA-512 with 8192 iterations\n"}})
	})
}

func TestACLCommands(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		p := startNode(t, "--data", filepath.Join(t.TempDir(), "data"), "--set", "acl=true", "--set", "super.users=User:ANONYMOUS;User:root")
		runSteps(t, p.ready(t), []step{
			{args: "acl list", want: "=PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  HOST\n"},
			{args: "acl allow alice read,describe orders --group billing", want: "=ALLOW User:alice READ on topic orders\nALLOW User:alice READ on group billing\n" +
				"ALLOW User:alice DESCRIBE on topic orders\nALLOW User:alice DESCRIBE on group billing\n"},
			{args: "acl allow bob write orders-* --host 10.0.0.1", want: "=ALLOW User:bob WRITE on topics that begin with orders- from 10.0.0.1\n"},
			{args: "acl deny * write orders-audit", want: "=DENY User:* WRITE on topic orders-audit\n"},
			{args: "acl allow spark create-tokens --tokens-of CN=a,O=b", want: "=ALLOW User:spark CREATE_TOKENS on user User:CN=a,O=b\n"},
			{args: "acl allow spark describe --delegation-token *", want: "=ALLOW User:spark DESCRIBE on every delegation token\n"},
			{args: "acl why spark create-tokens --tokens-of root", want: "refused: User:spark CREATE_TOKENS on user User:root"},
			{args: "acl remove spark --tokens-of CN=a,O=b", want: "=removed: ALLOW User:spark CREATE_TOKENS on user User:CN=a,O=b\n"},
			{args: "acl allow alice fly orders", code: 2, want: `unknown operation "fly"`},
			{args: "acl allow alice read", code: 2, want: "no resource given"},
			{args: "acl allow alice read orders --host example.org", code: 2, want: "neither an IP address nor *"},
			{args: "acl list bob", want: "User:bob   allow       write      topic     orders-*  10.0.0.1\n"},
			{args: "acl list alice --json", want: `"pattern": "literal"`},
			{args: "acl why alice write orders/3", want: "=refused: User:alice WRITE on topic orders\n  because: no ACL allows it\n"},
			{args: "acl why alice read orders/x", code: 2, want: "want TOPIC or TOPIC/PARTITION"},
			{args: "acl why alice describe orders", want: "  because: ALLOW User:alice DESCRIBE on topic orders\n"},
			{args: "acl why bob write orders-eu --host 10.0.0.1", want: "allowed: User:bob WRITE on topic orders-eu from 10.0.0.1\n  because: ALLOW User:bob WRITE on topics that begin with orders-"},
			{args: "acl why bob write orders-audit --host 10.0.0.1 --json", want: `"reason": "DENY User:* WRITE on topic orders-audit"`},
			{args: "acl why root write orders-audit", want: "allowed: User:root WRITE on topic orders-audit\n  because: User:root is in super.users\n"},
			{args: "acl remove alice write orders", code: 1, want: "no such ACL"},
			{args: "acl remove alice read orders --permission deny", code: 1, want: "no such ACL"},
			{args: "acl remove alice read orders --permission both", code: 2, want: "want allow or deny"},
			{args: "acl remove alice read orders", want: "=removed: ALLOW User:alice READ on topic orders\n"},
			{args: "acl remove alice --host 10.0.0.9", code: 1, want: "no such ACL"},
			{args: "acl remove alice --group billing", want: "=removed: ALLOW User:alice READ on group billing\nremoved: ALLOW User:alice DESCRIBE on group billing\n"},
			{args: "acl remove alice", want: "=removed: ALLOW User:alice DESCRIBE on topic orders\n"},
			{args: "acl remove *", want: "=removed: DENY User:* WRITE on topic orders-audit\n"},
			{args: "acl list alice", want: "=PRINCIPAL  PERMISSION  OPERATION  RESOURCE  NAME  HOST\n"},
		})
	})
}
