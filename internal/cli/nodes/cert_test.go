package nodes

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"chronik/internal/testing/clitest/harness"
)

func TestCert(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, step := range []struct {
		args string
		code int
		want string
	}{
		{"cert node 1", 1, "`chronik cert authority` creates one"},
		{"cert cluster --nodes 3 --host a,b", 2, "--host has 2 hosts for 3 nodes"},
		{"cert cluster --nodes 0", 2, "want 1 to 1000"},
		{"cert cluster --days 0", 2, "want 1 to 36500"},
		{"cert cluster --name node", 2, "does not contain {id} once"},
		{"cert cluster --nodes 2 --host 10.0.0.1,10.0.0.2,kafka{id}.example.com", 0, `"cluster.tls.cert" = "/etc/chronik/tls/node.crt"`},
		{"cert cluster --nodes 2", 1, filepath.Join("chronik-certs", "node-1", "node.crt") + " already exists; --renew replaces it"},
		{"cert authority", 1, "already exists; --renew replaces it"},
		{"cert authority --renew", 0, "has the new authority"},
		{"cert cluster --nodes 2 --renew", 0, "reads them without a restart"},
		{"cert node 7 --host bad:9092", 1, "give it without a port"},
		{"cert node x", 2, "is not the ID of a node"},
		{"cert node 7 --name spiffe://example.org/{id}", 0, `"cluster.tls.name" = "spiffe://example.org/{id}"`},
		{"cert client alice", 0, "client.pem"},
		{"cert client a/b", 1, "without slashes"},
		{"cert show chronik-certs/node-1/node.key", 1, "no certificate"},
		{"cert show chronik-certs/node-1/node.crt", 0, "node-1.chronik.internal, kafka1.example.com, 10.0.0.1"},
	} {
		if code, out, errs := harness.Run(t, strings.Fields(step.args)...); code != step.code || !strings.Contains(out+errs, step.want) {
			t.Errorf("chronik %s: exit code %d, want %d with %q:\n%s%s", step.args, code, step.code, step.want, out, errs)
		}
	}
	_, out, _ := harness.Run(t, "cert", "show", "--json", "chronik-certs/client-alice/client.crt", "chronik-certs/ca.crt", "chronik-certs/node-7/node.crt")
	var views []struct {
		Subject, Issuer string
		Names, Uses     []string
	}
	if err := json.Unmarshal([]byte(out), &views); err != nil || len(views) != 4 {
		t.Fatalf("%v: %s", err, out)
	}
	if v := views[0]; v.Subject != "CN=alice" || !slices.Equal(v.Uses, []string{"clients"}) || v.Issuer != views[1].Subject {
		t.Errorf("client: %+v", v)
	}
	if !slices.Equal(views[1].Uses, []string{"authority"}) || views[1].Subject == views[2].Subject {
		t.Errorf("authorities: %+v", views[1:3])
	}
	if !slices.Equal(views[3].Names, []string{"localhost", "127.0.0.1", "::1", "spiffe://example.org/7"}) {
		t.Errorf("names: %q", views[3].Names)
	}
}

func TestRenewalCoversAllNodesInTheDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	run := func(args, want string) {
		t.Helper()
		if code, out, errs := harness.Run(t, strings.Fields(args)...); code != 0 || !strings.Contains(out+errs, want) {
			t.Fatalf("chronik %s: exit code %d, want %q:\n%s%s", args, code, want, out, errs)
		}
	}
	run("cert cluster --nodes 2", "Copy")
	run("cert node 0", "Copy")
	run("cert node 10", "Copy")
	for _, stray := range []string{"node-1.old", "node-5"} {
		if err := os.Mkdir(filepath.Join("chronik-certs", stray), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	run("cert cluster --renew --host a,b,c,d,kafka{id}", "Renewed")
	run("cert cluster --renew", "Renewed")
	run("cert show chronik-certs/node-0/node.crt", "kafka0, a\n")
	run("cert show chronik-certs/node-10/node.crt", "kafka10, d\n")
	run("cert cluster --renew --nodes 2", "nodes [0 10] were not renewed")
}
