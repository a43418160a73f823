package broker_test

import (
	"bytes"
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestClusterSecret: the secret that determines the salts of unknown users is the same on all
// nodes, and after a restart.
func TestClusterSecret(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		secret := auth.ClusterSecret(c.Nodes[0].Image())
		if len(secret) != metadata.SecretBytes {
			t.Fatalf("the secret has %d bytes when the node serves clients", len(secret))
		}
		same := func(what string) {
			t.Helper()
			testkit.Eventually(t, what, func() bool {
				for _, n := range c.Nodes {
					if !bytes.Equal(auth.ClusterSecret(n.Image()), secret) {
						return false
					}
				}
				return true
			})
		}
		same("all nodes have the same secret")
		c.Stop(2)
		c.Start(2)
		same("the secret survives a restart")
	})
}

// TestWarningWithoutRules: the log says what access control without rules and super users means.
func TestWarningWithoutRules(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		for everyone, want := range map[string]string{"false": "all clients are refused", "true": "every client may do everything"} {
			n := nodetest.Start(t, "acl=true", "allow.everyone.if.no.acl.found="+everyone)
			n.Stop(t)
			if log := n.Log.String(); strings.Count(log, "access control is on, but") != 1 || !strings.Contains(log, want) {
				t.Errorf("allow.everyone.if.no.acl.found=%s: want %q in\n%s", everyone, want, log)
			}
		}
	})
}

// TestWarningWithoutUsers: Kafka's brokers often have their users in another file than
// server.properties. Without them, every login fails.
func TestWarningWithoutUsers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		for _, users := range []config.Passwords{nil, {"alice": "secret"}} {
			cfg := nodetest.Load(t, "/data", "kafka=sasl://127.0.0.1:0", "sasl.enabled.mechanisms=PLAIN")
			cfg.Users = users
			n := nodetest.StartNode(t, cfg, vfstest.NewMem(0))
			n.Stop(t)
			if log := n.Log.String(); strings.Contains(log, "clients cannot log in") != (users == nil) {
				t.Errorf("%d users:\n%s", len(users), log)
			}
		}
	})
}

func TestWarningOfShortTokenSecret(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		for length, want := range map[int]bool{0: false, 15: true, 16: false} {
			n := nodetest.Start(t, config.TokenSecretKey+"="+strings.Repeat("#", length))
			n.Stop(t)
			if log := n.Log.String(); strings.Contains(log, config.TokenSecretKey+" is short") != want || strings.Contains(log, "###") {
				t.Errorf("%d bytes:\n%s", length, log)
			}
		}
	})
}
