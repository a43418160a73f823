//go:build integration

package broker

import (
	"bytes"
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestClusterSecret: the secret that determines the salts of unknown users is the same on all
// nodes, and after a restart.
func TestClusterSecret(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	secret := auth.ClusterSecret(c.nodes[0].Image())
	if len(secret) != metadata.SecretBytes {
		t.Fatalf("the secret has %d bytes when the node serves clients", len(secret))
	}
	same := func(what string) {
		t.Helper()
		testkit.Eventually(t, what, func() bool {
			for _, n := range c.nodes {
				if !bytes.Equal(auth.ClusterSecret(n.Image()), secret) {
					return false
				}
			}
			return true
		})
	}
	same("all nodes have the same secret")
	c.stop(2)
	c.start(2)
	same("the secret survives a restart")
}

// TestWarningWithoutRules: the log says what access control without rules and super users means.
func TestWarningWithoutRules(t *testing.T) {
	t.Parallel()
	for everyone, want := range map[string]string{"false": "all clients are refused", "true": "every client may do everything"} {
		n := startNode(t, load(t, "/data", "acl=true", "allow.everyone.if.no.acl.found="+everyone), vfstest.NewMem(0))
		n.stop(t)
		if log := n.log.String(); strings.Count(log, "access control is on, but") != 1 || !strings.Contains(log, want) {
			t.Errorf("allow.everyone.if.no.acl.found=%s: want %q in\n%s", everyone, want, log)
		}
	}
}

// TestWarningWithoutUsers: Kafka's brokers often have their users in another file than
// server.properties. Without them, every login fails.
func TestWarningWithoutUsers(t *testing.T) {
	t.Parallel()
	for _, users := range []config.Passwords{nil, {"alice": "secret"}} {
		cfg := load(t, "/data", "kafka=sasl://127.0.0.1:0", "sasl.enabled.mechanisms=PLAIN")
		cfg.Users = users
		n := startNode(t, cfg, vfstest.NewMem(0))
		n.stop(t)
		if log := n.log.String(); strings.Contains(log, "clients cannot log in") != (users == nil) {
			t.Errorf("%d users:\n%s", len(users), log)
		}
	}
}

func TestWarningOfShortTokenSecret(t *testing.T) {
	t.Parallel()
	for length, want := range map[int]bool{0: false, 15: true, 16: false} {
		n := startNode(t, load(t, "/data", config.TokenSecretKey+"="+strings.Repeat("#", length)), vfstest.NewMem(0))
		n.stop(t)
		if log := n.log.String(); strings.Contains(log, config.TokenSecretKey+" is short") != want || strings.Contains(log, "###") {
			t.Errorf("%d bytes:\n%s", length, log)
		}
	}
}
