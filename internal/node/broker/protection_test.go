package broker_test

import (
	"errors"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/certs"
	"chronik/internal/base/vfs"
	"chronik/internal/node/protection"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// tryStart starts and stops a node, and returns its log. Without refusal, the start must succeed.
// All listeners are on loopback, whatever the configuration says.
func tryStart(t *testing.T, fs vfs.FS, set, refusal string) string {
	t.Helper()
	n := nodetest.NewNode(t, nodetest.Load(t, "/data", testkit.Words(set)...), fs)
	listened := false
	n.Deps.Listen = func(network, _ string) (net.Listener, error) {
		listened = true
		return nodetest.Listen(t)(network, "127.0.0.1:0")
	}
	err := n.Start(testkit.Context(t, time.Minute))
	if err == nil {
		n.Stop(t)
	}
	if refusal == "" && err != nil || refusal != "" && (!errors.Is(err, protection.ErrUnprotected) || !strings.Contains(err.Error(), refusal)) {
		t.Errorf("start with %q: %v, want the refusal %q", set, err, refusal)
	}
	if err != nil && listened && !strings.HasPrefix(refusal, "the cluster has") {
		t.Errorf("start with %q: a port was open before the refusal", set)
	}
	return n.Log.String()
}

// nodeFiles creates the certificate of node 1.
func nodeFiles(t *testing.T) certs.Files {
	dir := certs.Directory(filepath.Join(t.TempDir(), "certs"))
	authority, err := dir.CreateAuthority("test", time.Now(), time.Hour, false)
	if err == nil {
		err = dir.IssueNode(authority, 1, certs.DefaultNodeName, []string{"127.0.0.1"}, time.Now(), time.Hour, false)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir.NodeFiles(1)
}

// A node that lacks a setting of its last start is refused until the setting is back, or off.
func TestProtectionIsNotOmitted(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		files := nodeFiles(t)
		const port = "cluster.listen=127.0.0.1:0 "
		withTLS := "kafka=tls://127.0.0.1:0 tls.cert=" + files.Cert + " tls.key=" + files.Key
		for _, tc := range []struct{ protected, omitted, refusal, opened string }{
			{"acl=true", "", "acl=false", "acl=false"},
			{"kafka=sasl://127.0.0.1:0", "", "tcp://", "kafka=tcp://127.0.0.1:0"},
			{withTLS + " tls.client.ca=" + files.CA, withTLS, "ssl.client.auth=none", withTLS + " ssl.client.auth=none"},
			{port + "cluster.tls=required cluster.tls.ca=" + files.CA + " cluster.tls.cert=" + files.Cert + " cluster.tls.key=" + files.Key,
				port, "cluster.tls=off", port + "cluster.tls=off"},
		} {
			fs := vfstest.NewMem(0)
			tryStart(t, fs, tc.protected, "")
			tryStart(t, fs, tc.omitted, tc.refusal)
			tryStart(t, fs, tc.omitted, tc.refusal)
			tryStart(t, fs, tc.opened, "")
			tryStart(t, fs, tc.omitted, "")
		}
	})
}

// The rules in the metadata also protect a directory that has no record of its last start.
func TestRulesAreNotIgnored(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		fs := vfstest.NewMem(0)
		n := nodetest.StartNode(t, nodetest.Load(t, "/data", "acl=true", "super.users=User:ANONYMOUS"), fs)
		client := n.Client(t)
		rule := kadm.NewACLs().Topics("t").Allow("User:alice").AllowHosts().Operations(kadm.OpRead).ResourcePatternType(kadm.ACLPatternLiteral)
		if _, err := kadm.NewClient(client).CreateACLs(testkit.Context(t, time.Minute), rule); err != nil {
			t.Fatal(err)
		}
		client.Close()
		n.Stop(t)
		if err := fs.Remove("/data/protected.acl"); err != nil {
			t.Fatal(err)
		}
		tryStart(t, fs, "", "the cluster has ACLs")
		for set, want := range map[string]bool{"acl=false": true, "acl=true": false} {
			if log := tryStart(t, fs, set, ""); strings.Contains(log, "ignores the cluster's ACLs") != want {
				t.Errorf("with %s:\n%s", set, log)
			}
		}
	})
}

// A new node with restricted clients opens no unprotected cluster port to other hosts. A member
// does, so that its cluster can be upgraded, and says so.
func TestUnprotectedClusterPort(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const port, said = "cluster.listen=0.0.0.0:0 cluster.advertise=127.0.0.1 ", `level=ERROR msg="the cluster has users or access control`
		for _, restricted := range []string{"acl=true", "kafka=sasl://127.0.0.1:0"} {
			fs := vfstest.NewMem(0)
			tryStart(t, fs, port+restricted, "cluster.tls=required")
			tryStart(t, fs, port+restricted, "cluster.tls=required")
			if log := tryStart(t, fs, port+restricted+" cluster.tls=off", ""); strings.Contains(log, said) {
				t.Errorf("%s, confirmed:\n%s", restricted, log)
			}
			if log := tryStart(t, fs, port+restricted, ""); !strings.Contains(log, said) {
				t.Errorf("%s, on a member:\n%s", restricted, log)
			}
		}
		tryStart(t, vfstest.NewMem(0), port, "")
	})
}
