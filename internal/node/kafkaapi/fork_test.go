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

func TestParseForkTime(t *testing.T) {
	for text, want := range map[string]int64{"2026-12-01T08:00Z": 1796112000000, "2026-12-01T08:00:00.5Z": 1796112000500, "2026-12-01T09:00+01:00": 1796112000000,
		"1796112000000": 1796112000000, "0": 0, "-1": -1, "2026-12-01": -1, "": -1} {
		got, err := ParseForkTime(text)
		if err != nil {
			got = -1
		}
		if got != want {
			t.Errorf("%q: got %d, want %d", text, got, want)
		}
	}
}
