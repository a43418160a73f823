package kafkaapi

import (
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// MirrorMaker copies every key that is not read-only. The suite kafka-tools offers those to Kafka.
func TestKeysThatKafkaLacksAreReadOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.create("t", 1, "errors.deadletterqueue.group.enable", "true", "message.format.version", "2.8", "confluent.value.schema.validation", "false")
		for key, want := range map[string]bool{
			"chronik.search": true, "sync": true, "confluent.value.schema.validation": true, "errors.deadletterqueue.group.enable": true,
			"message.format.version": true, "cleanup.policy": false, "retention.ms": false, "preallocate": false,
			"max.decompressed.message.bytes": true, // listed although it is not set, as in Kafka 4.3.2
		} {
			if got := c.entry(4, topicResource, "t", key).ReadOnly; got != want {
				t.Errorf("%s: read-only is %v", key, got)
			}
		}
		code, _ := c.alter(1, false, topicResource, "t", "sync=interval")
		c.wantCode("change of such a key", code, nil)
	})
}

func TestAlterConfigsKeepsOmittedReadOnlyKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.create("t", 1, "chronik.backup", "false", "sync", "interval", "segment.ms", "5")
		want := func(want map[string]string) {
			t.Helper()
			if got := c.Store.Image().Topic("t").Config; !maps.Equal(got, want) {
				t.Errorf("%v, want %v", got, want)
			}
		}
		req := kmsg.NewPtrAlterConfigsRequest()
		req.Resources = []kmsg.AlterConfigsRequestResource{{ResourceType: topicResource, ResourceName: "t",
			Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("7")}, {Name: "sync", Value: new("commit")}}}}
		c.wantCode("replace", call[*kmsg.AlterConfigsResponse](c, 2, req).Resources[0].ErrorCode, nil)
		want(map[string]string{"chronik.backup": "false", "sync": "commit", "retention.ms": "7"})
		c.alter(1, false, topicResource, "t", "!chronik.backup")
		want(map[string]string{"sync": "commit", "retention.ms": "7"})
	})
}

func TestAlterConfigsKeepsOmittedOwnKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		for _, row := range []struct {
			resource          metadata.Resource
			own, omitted, set string // each takes the value 5000
		}{
			{metadata.Resource{Type: metadata.BrokerResource}, "backup.interval.ms", "log.roll.ms", "message.max.bytes"},
			{metadata.BrokerConfig(1), "backup.interval.ms", "log.roll.ms", "message.max.bytes"},
			{
				metadata.Resource{Type: metadata.GroupResource, Name: "g"},
				"chronik.share.backoff.ms", "share.heartbeat.interval.ms", "consumer.heartbeat.interval.ms",
			},
		} {
			kind, name := kmsg.ConfigResourceType(row.resource.Type), row.resource.Name
			if code, text := c.alter(1, false, kind, name, row.own+"=5000", row.omitted+"=5000"); code != 0 {
				t.Fatal(text)
			}
			req := kmsg.NewPtrAlterConfigsRequest()
			req.Resources = []kmsg.AlterConfigsRequestResource{{ResourceType: kind, ResourceName: name,
				Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: row.set, Value: new("5000")}}}}
			c.wantCode("replace", call[*kmsg.AlterConfigsResponse](c, 2, req).Resources[0].ErrorCode, nil)
			got := c.Store.Image().Config(row.resource)
			if !maps.Equal(got, map[string]string{row.own: "5000", row.set: "5000"}) {
				t.Errorf("%+v: %v", row.resource, got)
			}
		}
	})
}

func TestProbeIsNoError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		for id, want := range map[kafka.TopicID]int{ProbeTopicID: 0, {7}: 1} {
			resp := call[*kmsg.MetadataResponse](c, 12, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{TopicID: id}}})
			c.wantCode("unknown ID", resp.Topics[0].ErrorCode, kafka.ErrUnknownTopicID)
			if got := AppendErrorCodes(nil, resp); len(got) != want {
				t.Errorf("%v: the errors are %v", id, got)
			}
		}
	})
}

func TestKafkaReleaseIsTrue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		const key = "inter.broker.protocol.version"
		e := c.entry(4, brokerResource, "1", key)
		if !e.ReadOnly || e.Source != kmsg.ConfigSourceDefaultConfig { // tools export the other sources
			t.Errorf("%+v", e)
		}
		release := kversion.FromString("v" + deref(e.Value))
		if release == nil {
			t.Fatalf("%q is not a release of Kafka", deref(e.Value))
		}
		for _, api := range Table() {
			if want, ok := release.LookupMaxKeyVersion(api.Key); ok && api.MaxVersion < want {
				t.Errorf("%s has version %d, but %d in Kafka %s", kmsg.NameForKey(api.Key), api.MaxVersion, want, deref(e.Value))
			}
		}
		code, _ := c.alter(1, false, brokerResource, "1", key+"=4.4")
		c.wantCode("change", code, kafka.ErrInvalidConfig)
	})
}

// kafka-topics --under-min-isr-partitions compares this value with the size of each ISR.
func TestInheritedMinInsyncIsAtMostTheReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.addBroker(2, "")
		c.addBroker(3, "")
		c.assign("one", []kafka.BrokerID{1})
		c.assign("three", []kafka.BrokerID{1, 2, 3})
		c.assign("own", []kafka.BrokerID{1})
		c.alter(1, false, topicResource, "own", "min.insync.replicas=2")
		for topic, want := range map[string]string{"one": "1", "three": "2", "own": "2"} {
			if got := deref(c.entry(4, topicResource, topic, "min.insync.replicas").Value); got != want {
				t.Errorf("%s: %s, want %s", topic, got, want)
			}
		}
	})
}

func TestEachClientCanAbortAfterARestore(t *testing.T) {
	for _, tc := range []struct {
		software string
		version  int16
		want     *kafka.Error
	}{
		{"sarama", 9, kafka.ErrUnknownProducerID},
		{"", 8, kafka.ErrUnknownProducerID},
		{"", 7, kafka.ErrInvalidProducerIDMapping},
		{"apache-kafka-java", 9, kafka.ErrInvalidProducerIDMapping},
		{"apache-kafka-java", 11, kafka.ErrTransactionAbortable},
	} {
		p := produce{r: &Request{Conn: &Conn{}}, req: &kmsg.ProduceRequest{Version: tc.version}}
		p.r.Conn.Identify(tc.software, "")
		if err := p.beginError(kafka.ErrUnknownProducerID); kafka.CodeOf(err) != tc.want.Code {
			t.Errorf("%q with version %d: %v, want %v", tc.software, tc.version, err, tc.want)
		}
	}
}

func TestARefusedKeyCancelsTheChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.create("t", 1, "segment.ms", "5")
		before := c.Store.Image().Offset()
		for _, tc := range []struct {
			kind       kmsg.ConfigResourceType
			name       string
			operations []string
		}{
			{topicResource, "t", []string{"retention.ms=1", "segment.bytes=1"}},
			{topicResource, "t", []string{"!segment.ms", "remote.storage.enable=true"}},
			{brokerResource, "", []string{"log.retention.ms=1", "message.max.bytes=x"}},
			{brokerResource, "1", []string{"log.retention.ms=1", "no.such.key=1"}},
		} {
			for _, validateOnly := range []bool{true, false} {
				code, text := c.alter(1, validateOnly, tc.kind, tc.name, tc.operations...)
				if code == 0 || !strings.Contains(text, "nothing was changed") {
					t.Errorf("%v: code %d, %q", tc.operations, code, text)
				}
			}
		}
		req := kmsg.NewPtrAlterConfigsRequest()
		req.Resources = []kmsg.AlterConfigsRequestResource{{ResourceType: brokerResource,
			Configs: []kmsg.AlterConfigsRequestResourceConfig{
				{Name: "log.retention.ms", Value: new("1")}, {Name: "no.such.key", Value: new("1")},
			}}}
		c.wantCode("replace", call[*kmsg.AlterConfigsResponse](c, 2, req).Resources[0].ErrorCode, kafka.ErrInvalidConfig)
		if after := c.Store.Image().Offset(); after != before {
			t.Errorf("the metadata have changed %d times", after-before)
		}
	})
}

func TestKafkaUIDoesNotPinAnInheritedMinInsyncOfOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ui, oldUI = "kafbat-ui-admin-1790000000-1", "kafka-ui-admin-1690000000-1"
		c := newCluster(t)
		save := func(client, topic, value, want string) {
			t.Helper()
			c.clientID = client
			code, _ := c.alter(1, false, topicResource, topic, "retention.ms=7", "min.insync.replicas="+value)
			c.wantCode(topic, code, nil)
			got := c.Store.Image().Topic(topic).Config
			if got["min.insync.replicas"] != want || got["retention.ms"] != "7" {
				t.Errorf("%s sets %s on %s: %v, want %q", client, value, topic, got, want)
			}
		}
		c.create("alone", 1)
		save(oldUI, "alone", "1", "") // the default of a single node

		c.addBroker(2, "")
		c.addBroker(3, "")
		c.assign("one", []kafka.BrokerID{1})
		c.assign("three", []kafka.BrokerID{1, 2, 3})
		save(ui, "one", "1", "")
		save(ui, "three", "1", "1") // the form showed 2
		save(ui, "three", "1", "1")
		save(ui, "one", "2", "2")
		save(ui, "one", "1", "1")
		save("terraform-provider-kafka", "alone", "1", "1") // it waits until the topic has the key
	})
}
