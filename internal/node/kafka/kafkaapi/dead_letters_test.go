package kafkaapi

import (
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// keyChange sets a key, or deletes it if the value is empty.
func keyChange(kind kmsg.ConfigResourceType, name, key, value string) kmsg.Request {
	c := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: key, Value: &value}
	if value == "" {
		c.Op = kmsg.IncrementalAlterConfigOpDelete
	}
	return &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{
		{ResourceType: kind, ResourceName: name, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{c}}}}
}

func TestDeadLettersShowNoForbiddenRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const group = kmsg.ConfigResourceTypeGroupConfig
		g := newGuarded(t, allowed("alice", acl.Group, acl.Any), allowed("alice", acl.Topic, "dlq.mine"), allowed("alice", acl.Topic, "mine"))
		set := func(user string, kind kmsg.ConfigResourceType, name, key, value string, want error) map[string]string {
			t.Helper()
			g.as(user)
			resp := call[*kmsg.IncrementalAlterConfigsResponse](g.cluster, 1, keyChange(kind, name, key, value))
			if code := resp.Resources[0].ErrorCode; code != kafka.CodeOf(want) {
				t.Fatalf("%s sets %s=%s: %s, want %v", user, key, value, codeName(code), want)
			}
			return g.Store.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: name})
		}
		g.as("root")
		g.create("dlq.mine", 1)
		set("alice", group, "g", config.DeadLetterTopicKey, "dlq.other", kafka.ErrTopicAuthorizationFailed)
		set("alice", group, "g", config.DeadLetterTopicKey, "dlq.mine", kafka.ErrInvalidConfig)
		set("alice", kmsg.ConfigResourceTypeTopic, "dlq.mine", config.DeadLetterEnableKey, "true", nil)
		if values := set("root", group, "g", config.DeadLetterTopicKey, "dlq.mine", nil); !g.MayCopy(values, "secret") {
			t.Error("a super user gets no copies")
		}
		set("alice", group, "g", config.DeadLetterCopyKey, "true", nil)
		set("root", group, "g", "share.delivery.count.limit", "3", nil)
		set("alice", group, "g", setByEntry, " User:root", kafka.ErrInvalidConfig)
		if values := set("alice", group, "g", setByEntry, "", nil); g.MayCopy(values, "secret") || !g.MayCopy(values, "mine") {
			t.Errorf("the copies do not follow alice's permissions: %v", values)
		}
		if values := set("root", group, "g", config.DeadLetterCopyKey, "true", nil); !g.MayCopy(values, "secret") {
			t.Error("a super user that sets the key again gets no copies")
		}
		if values := set("alice", group, "g", config.DeadLetterTopicKey, "", nil); values[setByEntry] != "" {
			t.Errorf("without a topic: %v", values)
		}
	})
}
