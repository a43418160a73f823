package nodes

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestStartSecure(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		settings := filepath.Join(dir, secure.Dir, "admin.properties")
		var first []byte
		for round := range 2 {
			p, addr := harness.StartSecure(t, dir)
			if code, _, stderr := harness.Run(t, "topic", "list", "-b", addr); code != exit.Failure {
				t.Errorf("round %d: without authentication: exit code %d: %s", round, code, stderr)
			}
			if code, _, stderr := harness.Run(t, "topic", "list", "-b", addr, "--command-config", settings); code != exit.OK {
				t.Errorf("round %d: as admin: exit code %d: %s", round, code, stderr)
			}
			if round == 0 {
				t.Setenv("CHRONIK_NEW_PASSWORD", "of alice")
				if code, _, stderr := harness.Run(t, "user", "add", "User:carl", "-b", addr, "--command-config", settings); code != exit.Invalid {
					t.Errorf("add User:carl: exit code %d: %s", code, stderr)
				}
				if code, _, stderr := harness.Run(t, "user", "add", "alice", "-b", addr, "--command-config", settings); code != exit.OK {
					t.Errorf("add alice: exit code %d: %s", code, stderr)
				}
			}
			t.Setenv(connect.EnvPassword, "of alice")
			alice := []string{"-b", addr, "--tls-ca", filepath.Join(dir, secure.Dir, "ca.crt"), "--user", "alice"}
			if code, _, stderr := harness.Run(t, append([]string{"topic", "create", "orders"}, alice...)...); code != exit.Failure || !strings.Contains(stderr, "AUTHORIZATION_FAILED") {
				t.Errorf("round %d: alice creates a topic: exit code %d: %s", round, code, stderr)
			}
			t.Setenv(connect.EnvPassword, "wrong")
			if code, _, stderr := harness.Run(t, append([]string{"topic", "list"}, alice...)...); code != exit.Failure {
				t.Errorf("round %d: wrong password: exit code %d: %s", round, code, stderr)
			}
			t.Setenv(connect.EnvPassword, "")
			p.Stop(t)
			text, err := os.ReadFile(settings)
			if err != nil || round > 0 && string(text) != string(first) {
				t.Errorf("the second start changed the settings: %v", err)
			}
			first = text
		}

		log, err := os.ReadFile(filepath.Join(filepath.Dir(dir), "audit.log"))
		if err != nil || strings.Contains(string(log), "of alice") {
			t.Errorf("the audit log has a password, or is missing: %v\n%s", err, log)
		}
		for _, want := range []string{
			`"event":"change","principal":"User:admin","remote":"127.0.0.1","client_id":"chronik-cli","api":"AlterUserSCRAMCredentials","changes":["user alice: SCRAM-SHA-`,
			`"event":"refusal","principal":"User:alice","remote":"127.0.0.1","client_id":"chronik-cli","api":"CreateTopics","right":"CREATE","resource":"topic orders","changes":["topic orders"],"errors":["TOPIC_AUTHORIZATION_FAILED"]`,
			`"event":"failed_login","principal":"User:alice"`, `"mechanism":"SCRAM-SHA-256"`,
		} {
			if !strings.Contains(string(log), want) {
				t.Errorf("the audit log lacks %s:\n%s", want, log)
			}
		}

		p := harness.StartNode(t, "--secure", "--data", dir, "--set", "cluster.voters=1@127.0.0.1:1,2@127.0.0.1:2,3@127.0.0.1:3")
		if code := p.Wait(); code != exit.Invalid || !strings.Contains(p.Stderr.String(), "chronik cert") {
			t.Errorf("in a cluster: exit code %d: %s", code, &p.Stderr)
		}
	})
}

func TestSecureWithoutTheFlag(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		p, _, _ := harness.StartUntilHints(t, "--data", dir, "--secure")
		hints := p.Stop(t)
		password, err := os.ReadFile(filepath.Join(dir, secure.Dir, "admin.password"))
		if err != nil || strings.Contains(hints, strings.TrimSpace(string(password))) {
			t.Errorf("the password is not in its file, or in output that is no terminal: %v\n%s", err, hints)
		}
		for _, want := range []string{"Java", "kcat -b 127.0.0.1:", "admin.kcat.conf", `"ssl.ca.location"`, "kgo.SASL("} {
			if !strings.Contains(hints, want) {
				t.Errorf("the settings for clients lack %s:\n%s", want, hints)
			}
		}
		for _, name := range []string{"protected.acl", "protected.listeners"} { // as earlier releases leave it
			if err := os.Remove(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		for _, tc := range []struct {
			args string
			open bool
		}{{"", false}, {"--set acl=true", false}, {"--kafka sasl+tls://127.0.0.1:0", false}, {"--secure=false", true}, {"", false}} {
			p, addr, line := harness.StartUntilHints(t, append([]string{"--data", dir}, strings.Fields(tc.args)...)...)
			if secure := strings.Contains(line, "on sasl+tls://"); secure == tc.open {
				t.Errorf("with %q: %s", tc.args, line)
			}
			if tc.open {
				harness.RunSteps(t, addr, []harness.Step{{Args: "topic create orders", Want: "created orders"}})
			}
			p.Stop(t)
		}
	})
}

// A user who may only read a topic can search it, also where HTTP has TLS and needs a login for
// all.
func TestSearchWithReadRight(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		p, addr, line := harness.StartUntilHints(t, "--data", dir, "--secure", "--http", "https://127.0.0.1:0", "--set", "http.reads.authorize=true")
		defer p.Stop(t)
		t.Setenv(connect.EnvCommandConfig, filepath.Join(dir, secure.Dir, "admin.properties"))
		t.Setenv(connect.EnvPassword, "of alice")
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "of alice\n", Args: "user add alice"},
			{Args: "acl allow alice read orders"},
			{Stdin: "needle 1\n", Args: "produce orders"},
			{Stdin: "needle 2\n", Args: "produce payroll"},
			{Args: "search orders needle --user alice --format value", Want: "needle 1\n"},
			{Args: "trace needle --user alice --format value", Want: "1 record;"},
			{Args: "search payroll needle --user alice", Code: 1, Want: "User:alice lacks the permission READ on topic payroll"},
			{Args: "cluster status --user alice", Code: 1, Want: "User:alice lacks the permission DESCRIBE on the cluster"},
			{Args: "cluster status --check", Want: "1 of 1 brokers live"},
			{Args: "explain orders/0 --http " + regexp.MustCompile(`https://[\d.:]+`).FindString(line), Want: "orders/0"},
		})
	})
}

// A user whose listener takes OAuth tokens searches with the same token.
func TestSearchWithOAuthToken(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := t.TempDir()
		write := func(name string, text []byte) string {
			t.Helper()
			if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
				t.Fatal(err)
			}
			return filepath.Join(dir, name)
		}
		key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
		encode := base64.RawURLEncoding.EncodeToString
		keys := write("keys", fmt.Appendf(nil, `{"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": %q}]}`, encode(key.Public().(ed25519.PublicKey))))
		token := func(user string, lifetime int64) string {
			now := time.Now().Unix()
			text := encode([]byte(`{"alg": "EdDSA", "kid": "k"}`)) + "." + encode(fmt.Appendf(nil, `{"sub": %q, "iat": %d, "exp": %d}`, user, now-7200, now+lifetime))
			return write(fmt.Sprint(user, lifetime), []byte(text+"."+encode(ed25519.Sign(key, []byte(text)))))
		}
		p, addr, line := harness.StartUntilHints(t, "--data", filepath.Join(dir, "data"), "--secure", "--set", "super.users=User:root",
			"--set", "sasl.enabled.mechanisms=OAUTHBEARER", "--set", "sasl.oauthbearer.jwks.endpoint.url=file://"+keys,
			"--set", "sasl.oauthbearer.expected.issuer=*", "--set", "sasl.oauthbearer.expected.audience=*")
		defer p.Stop(t)
		as := " --tls-ca " + filepath.Join(dir, "data", secure.Dir, "ca.crt") + " --token-file "
		http := regexp.MustCompile(`HTTP ([\d.:]+)`).FindStringSubmatch(line)[1]
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "acl allow alice read orders" + as + token("root", 3600)},
			{Stdin: "needle\n", Args: "produce orders" + as + token("root", 3600)},
			{Args: "search orders needle --format value" + as + token("alice", 3600), Want: "needle\n"},
			{Args: "search orders needle" + as + token("bob", 3600), Code: 1, Want: "User:bob lacks the permission READ"},
			{Args: "search orders needle --http " + http + as + token("alice", -3600), Code: 1, Want: "invalid token"},
		})
	})
}

// A directory of --secure that is started otherwise says what holds, and no command that fails.
func TestSecureNodeStartedOtherwise(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		p, addr, _ := harness.StartUntilHints(t, "--data", dir, "--secure")
		admin := " --command-config " + filepath.Join(dir, secure.Dir, "admin.properties")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "acl allow admin read orders" + admin},
			{Stdin: "new\n", Args: "user password admin --end-connections" + admin, Want: "write it to admin.password", Advice: true},
		})
		p.Stop(t)
		p, _, _ = harness.StartUntilHints(t, "--data", dir, "--kafka", "tcp://127.0.0.1:0")
		if hints := p.Stop(t); strings.Contains(hints, "produce greetings") {
			t.Errorf("a hint for clients without permissions:\n%s", hints)
		}
		var hints strings.Builder
		if new(secure.Node).Announce(&hints, []string{"127.0.0.1:1"}); !strings.HasPrefix(hints.String(), "No listener is sasl+tls://") {
			t.Errorf("without a listener for admin:\n%s", &hints)
		}
		p, addr, _ = harness.StartUntilHints(t, "--data", dir, "--secure=false")
		defer p.Stop(t)
		harness.RunSteps(t, addr, []harness.Step{{Args: "cluster status --check",
			Want: "Node 1 ignores the cluster's ACLs"}})
	})
}

func TestSecureWithSignOn(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		args := []string{"--data", filepath.Join(t.TempDir(), "data"),
			"--set", "http.oidc.client.id=console", "--set", "http.oidc.issuer=https://127.0.0.1:1"}
		p := harness.StartNode(t, args...)
		if code := p.Wait(); code != exit.Invalid || !strings.Contains(p.Stderr.String(), "would protect nothing") {
			t.Fatalf("without --secure: exit code %d: %s", code, &p.Stderr)
		}
		p, _, _ = harness.StartUntilHints(t, append(args, "--secure")...)
		p.Stop(t)
	})
}
