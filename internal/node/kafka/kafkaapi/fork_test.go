package kafkaapi

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
)

// TestForkReadsSource: whoever may create topics cannot read others through a fork.
func TestForkReadsSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t, acl.Rule{Resource: acl.Topic, Pattern: acl.Literal, Name: "*", Principal: "User:bob", Host: "*", Operation: acl.Create, Permission: acl.Allow})
		topic := kmsg.NewCreateTopicsRequestTopic()
		topic.Topic, topic.NumPartitions, topic.ReplicationFactor = "copy", -1, -1
		c := kmsg.NewCreateTopicsRequestTopicConfig()
		c.Name, c.Value = ForkOfKey, new("secret")
		topic.Configs = append(topic.Configs, c)
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics, req.TimeoutMillis = append(req.Topics, topic), 10_000
		for user, want := range map[string]*kafka.Error{"bob": kafka.ErrTopicAuthorizationFailed, "root": kafka.ErrInvalidRequest} {
			g.as(user)
			if resp := call[*kmsg.CreateTopicsResponse](g.cluster, 7, req).Topics[0]; resp.ErrorCode != want.Code {
				t.Errorf("%s: got %s, want %s", user, codeName(resp.ErrorCode), want.Name)
			} else if user == "root" && !strings.Contains(*resp.ErrorMessage, "not in a bucket") {
				t.Error(*resp.ErrorMessage)
			}
		}
	})
}
