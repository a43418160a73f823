package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"chronik/test/cert"
)

// secured starts a node that has a listener with TLS and SASL, and the user alice. It returns the
// listener's address and a directory with the certificate and the file password.
func secured(t *testing.T) (addr, dir string) {
	t.Helper()
	dir = t.TempDir()
	certFile, keyFile, _ := cert.Write(t, dir, "x", 1)
	t.Setenv("CHRONIK_SASL_JAAS_CONFIG", `org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="the secret";`)
	p := startProcess(t, "--data", filepath.Join(dir, "data"), "--kafka", "sasl+tls://127.0.0.1:0", "--tls-cert", certFile, "--tls-key", keyFile,
		"--set", "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")
	line, err := p.stdout.ReadString('\n')
	_, addr, found := strings.Cut(line, "sasl+tls://")
	if err != nil || !found {
		t.Fatalf("first line %q, %v\n%s", line, err, &p.stderr)
	}
	addr, _, _ = strings.Cut(addr, " ")
	if err := os.WriteFile(filepath.Join(dir, "password"), []byte("the secret\r\nignored\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return addr, dir
}

func TestClientAuthentication(t *testing.T) {
	addr, dir := secured(t)
	ca, password := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "password")
	config := filepath.Join(dir, "client.properties")
	if err := os.WriteFile(config, []byte("bootstrap.servers="+addr+"\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nssl.truststore.type=PEM\n"+
		"ssl.truststore.location="+ca+"\nrequest.timeout.ms=5000\n"+
		"sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"alice\" password=\"the secret\";\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"-b", addr, "--tls-ca", ca, "--user", "alice", "--password-file", password},
		{"-b", addr, "--tls-ca", ca, "--user", "alice", "--password-file", password, "--sasl-mechanism", "plain"},
		{"--command-config", config},
		{"--command-config", config, "--sasl-mechanism", "SCRAM-SHA-256"},
	} {
		if code, _, stderr := run(append([]string{"topic", "list"}, args...)...); code != exitOK {
			t.Errorf("%q: exit code %d: %s", args, code, stderr)
		}
	}
	t.Setenv(envUser, "alice")
	t.Setenv(envPassword, "the secret")
	if code, _, stderr := run("topic", "list", "-b", addr, "--tls-ca", ca); code != exitOK {
		t.Errorf("from the environment: exit code %d: %s", code, stderr)
	}
	t.Setenv(envPassword, "a wrong one")
	for _, tc := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"-b", addr, "--tls-ca", ca}, exitFailure, "Check --user, the password"},
		{[]string{"-b", addr, "--tls-ca", ca, "--sasl-mechanism", "OAUTHBEARER", "--token-file", password}, exitFailure, "Check --user, the password"},
		{[]string{"-b", addr, "--tls-ca", ca, "--sasl-mechanism", "GSSAPI"}, exitUsage, "want PLAIN, SCRAM-SHA-256"},
		{[]string{"-b", addr, "--password-file", dir + "/none"}, exitUsage, "no such file"},
	} {
		code, _, stderr := run(append([]string{"topic", "list", "--timeout", "5s"}, tc.args...)...)
		if code != tc.code || !strings.Contains(stderr, tc.want) || strings.Contains(stderr, "a wrong one") {
			t.Errorf("%q: exit code %d: %s", tc.args, code, stderr)
		}
	}
	t.Setenv(envUser, "")
	t.Setenv(envPassword, "")
	for _, tc := range []struct {
		args []string
		want string
	}{
		{[]string{"--tls-ca", ca}, "--user and --password-file"}, {nil, "--tls"}, {[]string{"--user", "alice"}, "set --password-file or CHRONIK_PASSWORD"},
		{[]string{"--sasl-mechanism", "PLAIN"}, "needs --user"},
	} {
		if code, _, stderr := run(append([]string{"topic", "list", "--timeout", "5s", "-b", addr}, tc.args...)...); code == exitOK || !strings.Contains(stderr, tc.want) {
			t.Errorf("%q: exit code %d: %s", tc.args, code, stderr)
		}
	}
}

// The password is the first line of the input; the rest are records.
func TestPasswordBeforeRecords(t *testing.T) {
	r := strings.NewReader("the secret\nrecord 1\n")
	if line, err := passwordLine(r); line != "the secret" || err != nil || r.Len() != len("record 1\n") {
		t.Errorf("%q, %v, %d bytes left", line, err, r.Len())
	}
	if line, err := passwordLine(strings.NewReader("x")); line != "x" || err != nil {
		t.Errorf("%q, %v", line, err)
	}
}

func TestCommandConfig(t *testing.T) {
	file := filepath.Join(t.TempDir(), "client.properties")
	for _, tc := range []struct{ text, want string }{
		{"security.protocol=TLS", "want one of PLAINTEXT, SSL"}, {"security.protocol=SSL\nssl.keystore.type=JKS", "convert the file to PEM"},
		{"security.protocol=SASL_SSL\nsasl.jaas.config=secret", "sasl.jaas.config"}, {"security.protocol=SSL\nsasl.jaas.config=secret", ""},
	} {
		if err := os.WriteFile(file, []byte(tc.text), 0o600); err != nil {
			t.Fatal(err)
		}
		c := addClientFlags(&cobra.Command{})
		c.commandConfig = file
		_, err := c.options(c.flags)
		if (err == nil) != (tc.want == "") || err != nil && (!strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), "secret")) {
			t.Errorf("%s: %v", tc.text, err)
		}
	}
}

// Settings are read as Windows programs save them: with CR LF, also after a continued line, and in
// ISO 8859-1.
func TestCommandConfigOfWindows(t *testing.T) {
	file := filepath.Join(t.TempDir(), "client.properties")
	text := "security.protocol=SASL_PLAINTEXT\r\nsasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\\r\n" +
		"    username=\"alice\" \\\r\n    password=\"gr\xfcn\";\r\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	c := addClientFlags(&cobra.Command{})
	c.commandConfig = file
	if _, err := c.options(c.flags); err != nil || c.user != "alice" || c.password != "grün" {
		t.Errorf("user %q, password %q, %v", c.user, c.password, err)
	}
}

// The client that gets tokens from an issuer is in the login module or, since Kafka 4.1, in
// settings of its own.
func TestCommandConfigOfIssuer(t *testing.T) {
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, secret, _ := r.BasicAuth()
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"access_token": "%s %s %s", "token_type": "Bearer"}`, id, secret, r.FormValue("scope"))
	}))
	defer issuer.Close()
	const module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required "
	for _, settings := range []map[string]string{
		{"sasl.jaas.config": module + `clientId="app" clientSecret="secret" scope="kafka";`},
		{"sasl.jaas.config": module + ";", "sasl.oauthbearer.client.credentials.client.id": "app", "sasl.oauthbearer.client.credentials.client.secret": "secret",
			"sasl.oauthbearer.scope": "kafka"},
	} {
		settings["security.protocol"], settings["sasl.mechanism"] = "SASL_PLAINTEXT", "OAUTHBEARER"
		settings["sasl.oauthbearer.token.endpoint.url"] = issuer.URL
		var s clientSecurity
		if err := s.apply(settings); err != nil || s.token == nil {
			t.Fatalf("%v: %v", settings, err)
		}
		if token, err := s.token(t.Context()); token != "app secret kafka" || err != nil {
			t.Errorf("%v: token %q, %v", settings, token, err)
		}
	}
}

// TestBenchAuthentication checks that benchmarks use the flags for TLS and authentication, or
// refuse them.
func TestBenchAuthentication(t *testing.T) {
	addr, dir := secured(t)
	secure := []string{"-b", addr, "--tls-ca", filepath.Join(dir, "cert.pem"), "--user", "alice", "--password-file", filepath.Join(dir, "password")}
	for _, tc := range []struct {
		args string
		code int
	}{
		{"produce --duration 100ms --warmup 0s", exitOK},
		{"transactions --duration 100ms --warmup 0s", exitOK},
		{"latency --duration 100ms --warmup 0s", exitOK},
		{"produce --driver raw", exitUsage},
		{"produce --verify", exitUsage},
		{"commit", exitUsage},
		{"members", exitUsage},
	} {
		if code, _, stderr := run(append(append([]string{"bench"}, strings.Fields(tc.args)...), secure...)...); code != tc.code {
			t.Errorf("bench %s: exit code %d: %s", tc.args, code, stderr)
		}
	}
}
