package kafkaapi

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

func (c *cluster) advertised() string {
	var all []string
	for _, b := range call[*kmsg.MetadataResponse](c, 12, kmsg.NewPtrMetadataRequest()).Brokers {
		all = append(all, fmt.Sprintf("%s:%d", b.Host, b.Port))
	}
	return strings.Join(all, " ")
}

func TestAdvertisedAtRunTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "")
		const started = "10.1.2.3:19092 b2.example.org:9092"
		for _, tc := range []struct{ broker, value, refusal, want string }{
			{"", "PLAINTEXT://a:1", "only for single brokers", started},
			{"3", "PLAINTEXT://a:1", "there is no broker 3", started},
			{"01", "PLAINTEXT://a:1", "name the broker 1", started},
			{"1", "a:1", "is not NAME://host:port", started},
			{"1", "OUTSIDE://a:1", "it has PLAINTEXT, SSL", started},
			{"1", "PLAINTEXT://a:1,PLAINTEXT://b:1", "named twice", started},
			{"1", "PLAINTEXT://0.0.0.0:1", "that clients can connect to", started},
			{"1", "PLAINTEXT://a:0", "that clients can connect to", started},
			{"1", "PLAINTEXT://a\nb:1", "that clients can connect to", started},
			{"1", "SSL://a:1", "", started},
			{"1", "SSL://a:1, plaintext://[::1]:2", "", "::1:2 b2.example.org:9092"},
			{"2", "PLAINTEXT://b:3", "", "::1:2 b:3"}, // through another broker
		} {
			code, message := c.alter(1, false, brokerResource, tc.broker, "advertised.listeners="+tc.value)
			if got := c.advertised(); (code == 0) != (tc.refusal == "") || !strings.Contains(message, tc.refusal) || got != tc.want {
				t.Errorf("%q on broker %q: %s %q; clients get %s", tc.value, tc.broker, codeName(code), message, got)
			}
		}
		if e := c.entry(4, brokerResource, "1", "advertised.listeners"); deref(e.Value) != "PLAINTEXT://[::1]:2,SSL://a:1" ||
			e.ReadOnly || e.Source != kmsg.ConfigSourceDynamicBrokerConfig {
			t.Errorf("described as %s: %+v", deref(e.Value), e)
		}
		if err := c.Store.UnregisterBroker(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		c.addBroker(2, "")
		if got := c.advertised(); got != "::1:2 b2.example.org:9092" {
			t.Errorf("with a new broker 2, clients get %s", got)
		}
	})
}

// A user who may only change configurations must not redirect clients, and the audit log says
// where they were sent.
func TestAdvertisedRightAndAudit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "acl=true")
		c.Authorizer, c.conn.Principal = NewAuthorizer(c.Static), "User:eve"
		for _, step := range []struct {
			granted acl.Operation
			want    *kafka.Error
		}{{acl.AlterConfigs, kafka.ErrClusterAuthorizationFailed}, {acl.Alter, nil}} {
			rule := acl.Rule{Resource: acl.Cluster, Pattern: acl.Literal, Name: acl.ClusterName, Principal: "User:eve", Host: acl.Any,
				Operation: step.granted, Permission: acl.Allow}
			if err := c.Store.ChangeACLs(t.Context(), metadata.ChangeACLs{Add: []acl.Rule{rule}}); err != nil {
				t.Fatal(err)
			}
			code, message := c.alter(1, false, brokerResource, "1", "advertised.listeners=PLAINTEXT://a:1")
			c.wantCode(message, code, step.want)
		}
		if got := configText(brokerResource, "1", "advertised.listeners", new("PLAINTEXT://a:1")); got != "broker 1: advertised.listeners=PLAINTEXT://a:1" {
			t.Errorf("audited as %q", got)
		}
	})
}
