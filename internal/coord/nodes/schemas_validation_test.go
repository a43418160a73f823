package nodes

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
)

const validateValues = "confluent.value.schema.validation"

// validating is a client of nodes that validate.
type validating struct {
	t      *testing.T
	node   *nodetest.Node
	client *kgo.Client
	admin  *kadm.Client
}

func newValidating(t *testing.T, set ...string) *validating {
	n := nodetest.Start(t, set...)
	client := n.Client(t)
	return &validating{t, n, client, kadm.NewClient(client)}
}

// tryCreate creates a topic with one partition, on a broker unless that is 0.
func (v *validating) tryCreate(topic string, broker int32, settings ...string) string {
	v.t.Helper()
	req := nodetest.CreateRequest(topic, 1)
	one := &req.Topics[0]
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		one.Configs = append(one.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	if broker != 0 {
		one.NumPartitions = -1
		one.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{broker}}}
	}
	resp := nodetest.Ask[*kmsg.CreateTopicsResponse](v.t, v.client, int(max(broker, int32(v.node.ID))), req).Topics[0]
	if resp.ErrorCode != 0 {
		return *resp.ErrorMessage
	}
	return ""
}

func (v *validating) create(topic string, settings ...string) {
	v.t.Helper()
	if refusal := v.tryCreate(topic, 0, settings...); refusal != "" {
		v.t.Fatal(refusal)
	}
}

func (v *validating) register(subject string, typ schema.Type, text string) schemas.Version {
	v.t.Helper()
	version, _, err := v.node.Registry.Register(v.t.Context(), subject, schemas.Request{Type: typ, Text: text})
	if err != nil {
		v.t.Fatal(err)
	}
	return version
}

// send is sendOnce, repeated while the leader cannot catch up.
func (v *validating) send(topic string, codec record.Codec, records ...record.Record) (p produced) {
	v.t.Helper()
	testkit.Eventually(v.t, "the leader decides", func() bool {
		p = v.sendOnce(topic, codec, records...)
		return p.ErrorCode != kerr.NotEnoughReplicas.Code
	})
	return p
}

type produced = kmsg.ProduceResponseTopicPartition

// sendOnce produces one batch at the topic's leader.
func (v *validating) sendOnce(topic string, codec record.Codec, records ...record.Record) produced {
	v.t.Helper()
	testkit.Eventually(v.t, "the topic is known", func() bool { return v.node.Image().Topic(topic) != nil })
	known := v.node.Image().Topic(topic)
	b := record.NewBuilder()
	b.Codec = codec
	for _, r := range records {
		b.Add(time.Now().UnixMilli(), r.Key, r.Value, r.Headers...)
	}
	req := nodetest.ProduceOnce(topic, known.ID, "")
	var err error
	if req.Topics[0].Partitions[0].Records, err = b.AppendTo(nil, &record.Codecs{}); err != nil {
		v.t.Fatal(err)
	}
	return nodetest.Ask[*kmsg.ProduceResponse](v.t, v.client, int(known.Partitions.At(0).Replicas[0]), req).Topics[0].Partitions[0]
}

// want sends a record. With a cause it must be refused, and the error must contain the cause.
func (v *validating) want(topic string, r record.Record, cause string) {
	v.t.Helper()
	p := v.send(topic, record.None, r)
	switch {
	case cause == "" && p.ErrorCode != 0:
		v.t.Errorf("%s, %q: %s", topic, r.Value, *p.ErrorMessage)
	case cause != "" && p.ErrorCode != kerr.InvalidRecord.Code:
		v.t.Errorf("%s, %q: got %v, want INVALID_RECORD", topic, r.Value, kerr.ErrorForCode(p.ErrorCode))
	case cause != "" && !strings.Contains(*p.ErrorMessage, cause):
		v.t.Errorf("%s, %q: got %s, want %s", topic, r.Value, *p.ErrorMessage, cause)
	}
}

func prefixed(id int32, payload string) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(id)), payload...)
}

func withID(id int32, payload string) record.Record {
	return record.Record{Value: prefixed(id, payload)}
}

func inHeader(guid schemas.GUID, indexes, payload string) record.Record {
	header := record.Header{Key: "__value_schema_id", Value: slices.Concat([]byte{1}, guid[:], []byte(indexes))}
	return record.Record{Value: []byte(payload), Headers: []record.Header{{Key: "trace"}, header, {Key: "z"}}}
}

const (
	avroOrder  = `{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"item","type":"string"}]}`
	protoOrder = `syntax = "proto3"; package pb; message Order { string item = 1; } message Refund { int32 cents = 1; }`
	jsonOrder  = `{"title":"JSONOrder","type":"object","properties":{"item":{"type":"string"}}}`
)

func TestValidationByID(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		v := newValidating(t, nodetest.WithRegistry)
		v.create("orders", validateValues+"=TRUE")
		v.want("orders", withID(1, ""), "ID 1, which is no version of subject orders-value") // no _schemas yet
		order, other := v.register("orders-value", "", avroOrder), v.register("other-value", "", `"int"`)
		good := withID(order.ID, "not Avro")
		for codec := record.None; codec.Known(); codec++ {
			p := v.send("orders", codec, good, good, withID(other.ID, ""), good, record.Record{Value: []byte("{}")}, good)
			if p.ErrorCode != kerr.InvalidRecord.Code || len(p.ErrorRecords) != 2 ||
				!strings.Contains(*p.ErrorMessage, "2 of the batch's 6 records are refused; the first, number 2:") {
				t.Fatalf("%s: %+v", codec, p)
			}
			for i, want := range []string{"2: the value has the schema ID 2, which is no", "4: the value has no schema ID"} {
				got := fmt.Sprint(p.ErrorRecords[i].RelativeOffset, ": ", *p.ErrorRecords[i].ErrorMessage)
				if !strings.HasPrefix(got, want) {
					t.Errorf("%s: got %s, want %s", codec, got, want)
				}
			}
			p = v.send("orders", codec, good, record.Record{Key: []byte("a tombstone")}, inHeader(order.GUID, "", ""))
			if p.ErrorCode != 0 || p.BaseOffset != 3*int64(codec) {
				t.Errorf("%s: %+v, want offset %d: refused batches store nothing", codec, p, 3*codec)
			}
		}
		v.want("orders", record.Record{Value: []byte{}}, "no schema ID")
		v.want("orders", withID(0, ""), "no schema ID")
		v.want("orders", withID(-1, ""), "ID 4294967295")
		// The header counts, also after a record whose prefix has passed.
		if p := v.send("orders", record.None, good, inHeader(other.GUID, "", string(good.Value))); len(p.ErrorRecords) != 1 {
			t.Errorf("a wrong GUID with a right prefix: %+v", p)
		}

		twice := inHeader(other.GUID, "", string(good.Value)) // readers skip a header without a GUID
		twice.Headers = append(twice.Headers, record.Header{Key: "__value_schema_id"})
		v.want("orders", twice, other.GUID.String())

		r := nodetest.RegistryOf(t, v.node)
		r.Want("DELETE", "/subjects/orders-value", "", "[1]")
		v.want("orders", good, "")
		r.Want("DELETE", "/subjects/orders-value?permanent=true&force=true", "", "[1]")
		v.want("orders", good, "no version of subject orders-value")

		_, metrics := v.node.Get(t, "/metrics")
		for _, want := range []string{`{cause="no_id"} 2`, `{cause="wrong_id"} 10`, `{cause="payload"} 0`} {
			if !strings.Contains(metrics, "chronik_schemas_refused_batches_total"+want) {
				t.Errorf("the metrics lack chronik_schemas_refused_batches_total%s", want)
			}
		}
	})
}

// Confluent's deserializers read the header and not the prefix, whatever the header has.
func TestValidationOfHeaders(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		v := newValidating(t, nodetest.WithRegistry)
		v.create("orders", validateValues+"=true")
		id := v.register("orders-value", "", avroOrder).ID
		for header, cause := range map[string]string{
			string(prefixed(id, "")):   "",
			string(prefixed(id+1, "")): "no version of subject",
			"\x01short":                "the header __value_schema_id has no schema ID",
			"":                         "the header __value_schema_id has no schema ID",
		} {
			r := withID(id, "")
			r.Headers = []record.Header{{Key: "__value_schema_id", Value: []byte(header)}}
			v.want("orders", r, cause)
			if p := v.send("orders", record.None, withID(id, ""), r); (p.ErrorCode == 0) != (cause == "") {
				t.Errorf("the header %q after a valid record: %+v", header, p)
			}
		}
	})
}

func TestValidationOfPayloads(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		v := newValidating(t, nodetest.WithRegistry)
		for _, tc := range []struct {
			typ                schema.Type
			text               string
			indexes, good, bad string
		}{
			{schema.Avro, avroOrder, "", "\x06tea", "\x08tea"},
			{schema.Protobuf, protoOrder, "\x00", "\x0a\x03tea", "\x0a\x04tea"},
			{schema.JSON, jsonOrder, "", `{"item":"tea"}`, `{"item":1}`},
		} {
			topic := string(tc.typ)
			v.create(topic, validateValues+"=payload")
			s := v.register(topic+"-value", tc.typ, tc.text)
			good := withID(s.ID, tc.indexes+tc.good)
			v.want(topic, good, "")
			v.want(topic, inHeader(s.GUID, tc.indexes, tc.good), "")
			v.want(topic, inHeader(s.GUID, tc.indexes, tc.bad), "does not decode with schema "+s.GUID.String())
			p := v.send(topic, record.Zstd, good, withID(s.ID, tc.indexes+tc.bad))
			if len(p.ErrorRecords) != 1 || p.ErrorRecords[0].RelativeOffset != 1 ||
				!strings.Contains(*p.ErrorMessage, "item") {
				t.Errorf("%s: %+v, want an error for the field item of record 1", topic, p)
			}
		}
		v.want("JSON", withID(1, "\x06tea"), "no version of subject JSON-value")
	})
}

func TestValidationSubjects(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		v := newValidating(t, nodetest.WithRegistry)
		const strategy = "confluent.value.subject.name.strategy="
		avro, proto := v.register("shop.Order", "", avroOrder), v.register("pb.Refund", schema.Protobuf, protoOrder)
		json, text := v.register("events-JSONOrder", schema.JSON, jsonOrder), v.register("keyed-key", "", `"string"`)

		v.create("keyed", "confluent.key.schema.validation=payload")
		v.want("keyed", record.Record{Key: prefixed(text.ID, "\x02k"), Value: []byte("any")}, "")
		v.want("keyed", record.Record{Value: []byte("no key")}, "")
		v.want("keyed", record.Record{Key: prefixed(text.ID, "k")}, "the key does not decode")
		v.want("keyed", record.Record{Key: prefixed(avro.ID, "")}, "no version of subject keyed-key")

		v.create("mixed", validateValues+"=true", strategy+"io.confluent.kafka.serializers.subject.RecordNameStrategy")
		refund := withID(proto.ID, "\x02\x02")
		p := v.send("mixed", record.None, withID(avro.ID, ""), refund, withID(avro.ID, ""), withID(proto.ID, "\x00"), refund)
		if len(p.ErrorRecords) != 1 || p.ErrorRecords[0].RelativeOffset != 3 ||
			!strings.Contains(*p.ErrorMessage, "subject pb.Order") {
			t.Errorf("%+v, want an error for the message pb.Order", p)
		}
		v.want("mixed", withID(json.ID, ""), "no version of subject JSONOrder")
		v.want("mixed", withID(text.ID, ""), "no name or title")
		v.want("mixed", withID(99, ""), "the registry does not have")

		v.create("events", validateValues+"=payload", strategy+"TopicRecordNameStrategy")
		v.want("events", withID(json.ID, "{}"), "")
		v.want("events", withID(avro.ID, "\x00"), "no version of subject events-shop.Order")

		// A context has its own IDs, and an alias leads there.
		staged := v.register(":.staging:staged-value", "", `"boolean"`)
		v.create("staged", validateValues+"=payload", "confluent.schema.validation.context.name=.staging")
		v.create("aliased", validateValues+"=payload")
		v.want("aliased", withID(staged.ID, "\x01"), "no version of subject aliased-value")
		nodetest.RegistryOf(t, v.node).Want("PUT", "/config/aliased-value", `{"alias":":.staging:staged-value"}`, "staged")
		for _, topic := range []string{"staged", "aliased"} {
			v.want(topic, withID(staged.ID, "\x01"), "")
			v.want(topic, withID(staged.ID, "\x06tea"), "does not decode")
			v.want(topic, inHeader(avro.GUID, "", "\x06tea"), "no version of subject :.staging:staged-value")
		}
		nodetest.RegistryOf(t, v.node).Want("DELETE", "/config/aliased-value", "", "staged")
		v.want("aliased", withID(staged.ID, "\x01"), "no version of subject aliased-value")
	})
}

func TestValidationKeys(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		v := newValidating(t, "schema.registry.url=http://127.0.0.1:1")
		for setting, want := range map[string]string{
			validateValues + "=true":                       "needs the built-in schema registry",
			"confluent.key.schema.validation=payload":      "needs the built-in schema registry",
			validateValues + "=yes":                        "not one of false, true, payload",
			"confluent.value.subject.name.strategy=my.Own": "not one of TopicNameStrategy",
			"confluent.schema.validation.context.name=a:b": "not the name of a context",
			"redpanda.value.schema.id.validation=true":     "use " + validateValues,
		} {
			if got := v.tryCreate("orders", 0, setting); !strings.Contains(got, want) {
				t.Errorf("%s: got %q, want %q", setting, got, want)
			}
		}
		v.create("orders", validateValues+"=false", "confluent.schema.validation.context.name=default")
		alter := func(topic, value string) string {
			change := []kadm.AlterConfig{{Name: validateValues, Value: &value}}
			resp, err := v.admin.AlterTopicConfigs(t.Context(), change, topic)
			if err != nil {
				t.Fatal(err)
			}
			return resp[0].ErrMessage
		}
		if got := alter("orders", "true"); !strings.Contains(got, "needs the built-in schema registry") {
			t.Errorf("alter: %q", got)
		}
		text := record.Record{Value: []byte("text")}
		v.want("orders", text, "")
		v.register("orders-value", "", avroOrder)
		if got := alter(metadata.SchemasTopic, "true"); !strings.Contains(got, "have no schemas") {
			t.Errorf("alter _schemas: %q", got)
		}
		for _, step := range [][2]string{{"true", "no schema ID"}, {"false", ""}} {
			if got := alter("orders", step[0]); got != "" {
				t.Fatal(got)
			}
			v.want("orders", text, step[1])
		}
	})
}

// Producers continue after a refusal, and the log has the cause for those that get no message.
func TestValidationAndProducers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		v := newValidating(t, nodetest.WithRegistry)
		for name, opts := range map[string][]kgo.Opt{
			"idempotent":    {kgo.ProducerBatchCompression(kgo.Lz4Compression())},
			"old":           {kgo.MaxVersions(kversion.V2_1_0())},
			"transactional": txntest.NewEpochs.Producer("new"),
			"verified":      txntest.OneEpoch.Producer("old", kgo.MaxVersions(kversion.V3_6_0())),
		} {
			v.create(name, validateValues+"=true")
			id := v.register(name+"-value", "", avroOrder).ID
			client := v.node.Client(t, append(opts, kgo.ClientID(name), kgo.DefaultProduceTopic(name))...)
			defer client.Close()
			inTransaction := name == "transactional" || name == "verified"
			for i, bad := range []bool{true, false, true, false} {
				value, want := prefixed(id, fmt.Sprint(i)), error(nil)
				if bad {
					value, want = prefixed(99, ""), kerr.InvalidRecord
				}
				var err error
				if inTransaction {
					err = client.BeginTransaction()
				}
				if got := client.ProduceSync(t.Context(), &kgo.Record{Value: value}).FirstErr(); !errors.Is(got, want) {
					t.Errorf("%s, record %d: got %v, want %v", name, i, got, want)
				}
				if inTransaction && err == nil {
					err = client.EndTransaction(t.Context(), kgo.TransactionEndTry(!bad))
				}
				if err != nil {
					t.Fatalf("%s, transaction %d: %v", name, i, err)
				}
			}
			reader := v.node.Client(t, kgo.ConsumeTopics(name))
			defer reader.Close()
			var got string
			for ctx := testkit.Context(t, time.Minute); len(got) < 2 && ctx.Err() == nil; {
				reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got += string(r.Value[4:])[1:] })
			}
			if got != "13" {
				t.Errorf("%s has the records %q, want 1 and 3", name, got)
			}
		}
		log := v.node.Log.String()
		if !strings.Contains(log, "topic=old client=old") || !strings.Contains(log, "subject old-value") {
			t.Errorf("the log lacks the cause:\n%s", log)
		}
	})
}

// Leaders without the key schemas accept a schema as soon as another node has registered it. While
// _schemas has no leader, they accept the schemas that they have, and make others wait.
func TestValidationInCluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		client := c.Client()
		v := &validating{t, c.Nodes[0], client, kadm.NewClient(client)}
		refusals := v.tryCreate(metadata.SchemasTopic, 3, "chronik.schemas=true", "cleanup.policy=compact") +
			v.tryCreate("orders", 2, validateValues+"=payload")
		if refusals != "" {
			t.Fatal(refusals)
		}
		var last int32
		for i := range 20 {
			last = v.register("orders-value", "", fmt.Sprintf(`{"type":"enum","name":"E","doc":"%d","symbols":["A"]}`, i)).ID
			v.want("orders", withID(last, "\x00"), "")
		}
		v.want("orders", withID(last+1, "\x00"), "no version of subject")

		c.Stop(2)
		v.want("orders", withID(last, "\x00"), "")
		if p := v.sendOnce("orders", record.None, withID(last+1, "\x00")); p.ErrorCode != kerr.NotEnoughReplicas.Code {
			t.Errorf("without a registry: %+v, want a retriable error", p)
		}
		if _, metrics := c.Nodes[1].Get(t, "/metrics"); strings.Contains(metrics, `{cause="unavailable"} 0`) {
			t.Error("the metrics lack the refusal")
		}
		c.Start(2)
		v.want("orders", withID(v.register("orders-value", "", `{"type":"enum","name":"E","symbols":["A"]}`).ID, "\x00"), "")
	})
}
