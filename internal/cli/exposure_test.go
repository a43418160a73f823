package cli

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestStartSaysThatTunnelsMayMakeChanges(t *testing.T) {
	for flags, want := range map[string]bool{
		"":                                true,
		"--set http.changes=tokens":       false,
		"--set http.reads.authorize=true": false,
		"--kafka sasl://127.0.0.1:9111":   false,
	} {
		clitest.Bubble(t, func(t testing.TB) {
			node, _, _ := harness.StartUntilHints(t, append(strings.Fields(flags), "--data", t.TempDir())...)
			if out := node.Stop(t); strings.Contains(out, "tunnel") != want {
				t.Errorf("with %q:\n%s", flags, out)
			}
		})
	}
}

func TestNewPasswordNamesTokensThatStay(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const addr, withLogins = "127.0.0.1:9101", "127.0.0.1:9111"
		harness.StartUntilHints(t, "--data", t.TempDir(), "--kafka", addr+",sasl://"+withLogins,
			"--set", "delegation.token.secret.key=the-secret-of-tokens")
		wantNote := func(args string, want bool) {
			t.Helper()
			code, _, notes := harness.RunWith(t, "pw\n", strings.Fields("user "+args+" -b "+addr)...)
			if code != 0 || strings.Contains(notes, "delegation tokens") != want {
				t.Errorf("user %s: exit code %d\n%s", args, code, notes)
			}
		}
		for _, user := range []string{"ann", "bob", "eve"} {
			wantNote("add "+user, false)
		}
		bob := harness.Connect(t, withLogins, kgo.SASL(scram.Auth{User: "bob", Pass: "pw"}.AsSha256Mechanism()))
		forAnn := kadm.CreateDelegationToken{Owner: &kadm.Principal{Type: "User", Name: "ann"}}
		if _, err := kadm.NewClient(bob).CreateDelegationToken(t.Context(), forAnn); err != nil {
			t.Fatal(err)
		}
		wantNote("password ann", true)
		wantNote("password bob", true)
		wantNote("password eve", false)
		wantNote("password ann --end-connections", false)
		wantNote("password ann", false)
	})
}
