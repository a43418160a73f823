package nodes

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// hidden registers a schema, and deletes its subject softly.
func (v *validating) hidden(subject string, typ schema.Type, text string) {
	v.t.Helper()
	v.register(subject, typ, text)
	nodetest.RegistryOf(v.t, v.node).Want("DELETE", "/subjects/"+subject, "", "[1]")
}

// wantKept checks that a subject and its first version cannot be deleted because of a topic.
func (v *validating) wantKept(subject, topic string) {
	v.t.Helper()
	r := nodetest.RegistryOf(v.t, v.node)
	for _, path := range []string{"", "/versions/1"} {
		status, text := r.Send("DELETE", "/subjects/"+subject+path+"?permanent=true", "")
		if status != 422 || !strings.Contains(text, "records of topic "+topic+",") ||
			!strings.Contains(text, "force=true") {
			v.t.Fatalf("delete %s%s: %d %s, want a refusal for topic %s", subject, path, status, text, topic)
		}
	}
	r.Want("GET", "/subjects/"+subject+"/versions?deleted=true", "", "[1]")
}

func (v *validating) wantPurged(subject, more string) {
	v.t.Helper()
	nodetest.RegistryOf(v.t, v.node).Want("DELETE", "/subjects/"+subject+"?permanent=true"+more, "", "[1]")
}

func (v *validating) deleteTopic(topic string) {
	v.t.Helper()
	if _, err := v.admin.DeleteTopic(v.t.Context(), topic); err != nil {
		v.t.Fatal(err)
	}
}

func TestSafeDeletion(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		v := newValidating(t, nodetest.WithRegistry)
		r := nodetest.RegistryOf(t, v.node)
		v.create("empty")
		v.hidden("shop.Order", "", avroOrder)
		v.wantPurged("shop.Order", "") // no topic has records but _schemas
		v.create("orders")
		v.want("orders", record.Record{Value: []byte("x")}, "")

		// All have the same ID, which protects none of them.
		for _, subject := range []string{
			"orders-value", "orders-key", "orders-shop.Order", "shop.Order", ":.staging:orders-value",
		} {
			v.hidden(subject, "", avroOrder)
			v.wantKept(subject, "orders")
		}
		for _, subject := range []string{"empty-value", "absent-value", "orders-eu-value", "orders", "common.avsc"} {
			v.hidden(subject, "", avroOrder)
			v.wantPurged(subject, "")
		}
		v.hidden("pb.Refund", schema.Protobuf, protoOrder)
		v.wantKept("pb.Refund", "orders")
		v.hidden("target", "", avroOrder)
		r.Want("PUT", "/config/:.other:orders-value", `{"alias":":.:target"}`, "target")
		v.wantKept("target", "orders")

		// Confluent's errors come first.
		v.register("orders-JSONOrder", schema.JSON, jsonOrder)
		r.Want("DELETE", "/subjects/orders-JSONOrder?permanent=true", "", "40405")
		r.Want("DELETE", "/subjects/orders-value/versions/2?permanent=true", "", "40402")
		if err := v.node.Registry.CheckUnused(t.Context(), "shop.Order", 0, func(string) bool { return false }); err == nil ||
			strings.Contains(err.Error(), "orders") {
			t.Errorf("got %v, want a refusal without the topic's name", err)
		}

		v.wantPurged("orders-key", "&force=true")
		protect := func(value string) {
			change := []kadm.AlterConfig{{Name: "schemas.safe.delete", Value: &value}}
			resp, err := v.admin.AlterBrokerConfigs(t.Context(), change)
			if err != nil || resp[0].Err != nil {
				t.Fatal(resp, err)
			}
		}
		protect("false")
		v.wantPurged("shop.Order", "")
		protect("true")
		v.wantKept("orders-value", "orders")
		var end kadm.Offsets
		end.AddOffset("orders", 0, 1, -1)
		if resp, err := v.admin.DeleteRecords(t.Context(), end); err != nil || resp.Error() != nil {
			t.Fatal(resp, err)
		}
		v.wantPurged("orders-value", "")
	})
}

// The records of a fork are only in the bucket, and outlive the topic that the subject names.
func TestSafeDeletionWithForks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 1, nodetest.WithRegistry, "bucket=file:///bucket")
		client := c.Client()
		v := &validating{t, c.Nodes[0], client, kadm.NewClient(client)}
		v.create("orders", "remote.storage.enable=true")
		v.want("orders", record.Record{Value: []byte("x")}, "")
		v.hidden("orders-value", "", avroOrder)
		for _, step := range [][2]string{{"orders", "child"}, {"child", "grandchild"}} {
			v.create(step[1], "fork.of="+step[0])
			v.deleteTopic(step[0])
			v.wantKept("orders-value", step[1])
		}
		v.deleteTopic("grandchild")
		v.wantPurged("orders-value", "")
	})
}

// A node asks the leaders, and does not take their silence for an empty topic.
func TestSafeDeletionInCluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, nodetest.WithRegistry)
		client := c.Client()
		v := &validating{t, c.Nodes[0], client, kadm.NewClient(client)}
		refusals := v.tryCreate(metadata.SchemasTopic, 2, "chronik.schemas=true", "cleanup.policy=compact") +
			v.tryCreate("orders", 3) + v.tryCreate("empty", 3)
		if refusals != "" {
			t.Fatal(refusals)
		}
		v.hidden("orders-value", "", avroOrder)
		v.hidden("empty-value", "", avroOrder)
		v.want("orders", record.Record{Value: []byte("x")}, "")
		v.wantKept("orders-value", "orders")

		c.Stop(2)
		testkit.Eventually(t, "the deletion fails for lack of a leader", func() bool {
			status, text, err := nodetest.RegistryOf(t, v.node).Try("DELETE", "/subjects/empty-value?permanent=true", "")
			if err != nil || status != 500 {
				t.Fatalf("got %d %s, %v; want an error that clients retry", status, text, err)
			}
			return strings.Contains(text, "Cannot tell whether topic empty has records")
		})
		c.Start(2)
		v.wantPurged("empty-value", "")
		v.wantKept("orders-value", "orders")
	})
}

// A record can be acknowledged and above the high watermark, here for lack of a follower.
func TestSafeDeletionWithUncommittedRecord(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, nodetest.WithRegistry)
		client := c.Client(kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
		v := &validating{t, c.Nodes[0], client, kadm.NewClient(client)}
		if refusal := v.tryCreate(metadata.SchemasTopic, 1, "chronik.schemas=true", "cleanup.policy=compact"); refusal != "" {
			t.Fatal(refusal)
		}
		v.hidden("orders-value", "", avroOrder)
		orders := metadata.CreateTopic{
			Name: "orders", ID: kafka.NewTopicID(), Partitions: -1, ReplicationFactor: -1,
			Assignment: [][]kafka.BrokerID{{2, 3}}, Config: map[string]string{"min.insync.replicas": "2"},
		}
		if err := v.node.Controller.CreateTopics(t.Context(), []metadata.CreateTopic{orders}, false)[0].Err; err != nil {
			t.Fatal(err)
		}
		c.AwaitFullISR("orders")
		c.Stop(2)
		if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("x")}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		p, err := c.Nodes[1].Replicas.Partition(kafka.TopicPartition{Topic: orders.ID})
		if err != nil || p.HighWatermark() != 0 {
			t.Fatalf("the record is committed: %v", err)
		}
		for _, v.node = range c.Nodes[:2] { // another node, and the leader
			v.wantKept("orders-value", "orders")
		}
	})
}
