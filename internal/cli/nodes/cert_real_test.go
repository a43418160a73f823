//go:build integration

package nodes

import (
	"os/exec"
	"strings"
	"testing"

	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// OpenSSL accepts the certificates for their purpose only, and the keys.
func TestCertsInOpenSSL(t *testing.T) {
	if _, err := exec.LookPath("openssl"); err != nil {
		testkit.Missing(t, "openssl is not installed")
	}
	t.Chdir(t.TempDir())
	for _, args := range []string{"cert cluster --nodes 1", "cert client alice"} {
		if code, _, errs := harness.Run(t, strings.Fields(args)...); code != 0 {
			t.Fatal(errs)
		}
	}
	for _, c := range []struct {
		args string
		ok   bool
	}{
		{"verify -x509_strict -purpose sslserver -verify_hostname localhost -CAfile chronik-certs/ca.crt chronik-certs/node-1/node.crt", true},
		{"verify -x509_strict -purpose sslclient -CAfile chronik-certs/ca.crt chronik-certs/node-1/node.crt", true},
		{"verify -x509_strict -purpose sslclient -CAfile chronik-certs/ca.crt chronik-certs/client-alice/client.crt", true},
		{"verify -x509_strict -purpose sslserver -CAfile chronik-certs/ca.crt chronik-certs/client-alice/client.crt", false},
		{"verify -purpose sslserver -verify_hostname other -CAfile chronik-certs/ca.crt chronik-certs/node-1/node.crt", false},
		{"pkey -noout -check -in chronik-certs/client-alice/client.pem", true},
	} {
		out, err := exec.Command("openssl", strings.Fields(c.args)...).CombinedOutput()
		if (err == nil) != c.ok {
			t.Errorf("openssl %s: %v\n%s", c.args, err, out)
		}
	}
}
