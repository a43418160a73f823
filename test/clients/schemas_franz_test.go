//go:build integration

package clients

import (
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/avro"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	"chronik/internal/testing/testkit"
)

// This file has the part of franz-go's package sr in TestSchemaRegistry.

type order struct {
	ID       string   `json:"id" avro:"id"`
	Customer customer `json:"customer" avro:"customer"`
	Note     string   `json:"note,omitempty" avro:"note"`
}

type customer struct {
	Name string `json:"name" avro:"name"`
}

// orders returns the content of a topic.
func orders(topic string) []order {
	zoe := customer{"Zoë"}
	return []order{{topic, zoe, ""}, {topic, zoe, "gift"}, {topic, zoe, "gift"}}
}

const schemaHeader = "__value_schema_id"

func (s *shop) franz(t *testing.T, mode string, topics []string) {
	for _, topic := range topics {
		t.Run(topic, func(t *testing.T) {
			if mode == "write" {
				s.franzWrite(t, topic)
			} else {
				s.franzRead(t, topic)
			}
		})
	}
	if mode == "write" {
		t.Run("subjects", s.franzManage)
	}
}

func (s *shop) franzWrite(t *testing.T, topic string) {
	registry, ctx, kind := s.registry(t, "alice", "the secret"), testkit.Context(t, 2*time.Minute), kindOf(topic)
	schemaType := map[string]sr.SchemaType{"avsc": sr.TypeAvro, "proto": sr.TypeProtobuf, "json": sr.TypeJSON}[kind]
	base := need(registry.CreateSchema(ctx, "customer."+kind, sr.Schema{Type: schemaType, Schema: s.text(t, "customer."+kind)}))(t)
	reference := sr.SchemaReference{Name: base.Subject, Subject: base.Subject, Version: base.Version}
	var index []int
	switch schemaType {
	case sr.TypeAvro:
		reference.Name = "shop.Customer"
	case sr.TypeProtobuf:
		index = []int{1}
	}
	register := func(version string) (sr.SubjectSchema, error) {
		schema := sr.Schema{Type: schemaType, Schema: s.text(t, version+"."+kind), References: []sr.SchemaReference{reference}}
		return registry.CreateSchema(ctx, topic+"-value", schema)
	}
	var records []*kgo.Record
	for i, version := range []string{"first", "second", "second"} {
		v := need(register(version))(t)
		r := &kgo.Record{Topic: topic, Value: codecFor(t, registry, v.Schema, index).encode(orders(topic)[i])}
		if framing := new(sr.ConfluentHeader); i < 2 {
			r.Value = append(need(framing.AppendEncode(nil, v.ID, index))(t), r.Value...)
		} else {
			r.Headers = []kgo.RecordHeader{{Key: schemaHeader, Value: need(framing.AppendEncodeGUID(nil, v.GUID, index))(t)}}
		}
		records = append(records, r)
	}
	if err := s.client(t).ProduceSync(ctx, records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	cut := &kgo.Record{Topic: topic, Value: records[0].Value[:len(records[0].Value)-1]}
	if err := s.client(t).ProduceSync(ctx, cut).FirstErr(); !errors.Is(err, kerr.InvalidRecord) {
		t.Errorf("a payload without its last byte: %v", err)
	}
	if _, err := register("incompatible"); refusal(err).SchemaError() != sr.ErrIncompatibleSchema || !strings.Contains(err.Error(), "version 2") {
		t.Errorf("incompatible schema: %+v", *refusal(err))
	}
	if _, err := registry.DeleteSubject(ctx, base.Subject, sr.SoftDelete); refusal(err).SchemaError() != sr.ErrReferenceExists {
		t.Errorf("delete what a schema refers to: %v", err)
	}
}

func (s *shop) franzRead(t *testing.T, topic string) {
	registry, ctx := s.registry(t, "alice", "the secret"), testkit.Context(t, 2*time.Minute)
	consumer := s.client(t, kgo.ConsumeTopics(topic))
	var records []*kgo.Record
	for len(records) < len(orders(topic)) {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		records = append(records, fetches.Records()...)
	}
	var got []order
	for _, r := range records {
		framed := r.Value
		if r.Offset == 2 && topic != "java.avsc" {
			if len(r.Headers) != 1 || r.Headers[0].Key != schemaHeader {
				t.Fatalf("the last record has the headers %q", r.Headers)
			}
			framed = slices.Concat(r.Headers[0].Value, r.Value)
		}
		var framing sr.ConfluentHeader
		id, guid, payload, err := framing.DecodeIDOrGUID(framed)
		var schema sr.Schema
		switch {
		case err != nil:
			t.Fatal(err)
		case guid != "":
			schema = need(registry.SchemaByGUID(ctx, guid))(t).Schema
		default:
			schema = need(registry.SchemaByID(ctx, id))(t)
		}
		var index []int
		if schema.Type == sr.TypeProtobuf {
			if index, payload, err = framing.DecodeIndex(payload, 1); err != nil {
				t.Fatal(err)
			}
		}
		got = append(got, codecFor(t, registry, schema, index).decode(payload))
	}
	if want := orders(topic); !slices.Equal(got, want) {
		t.Errorf("read %v, want %v", got, want)
	}
}

func (s *shop) franzManage(t *testing.T) {
	registry, ctx := s.registry(t, "alice", "the secret"), testkit.Context(t, 2*time.Minute)
	text, number := sr.Schema{Schema: `"string"`}, sr.Schema{Schema: `"long"`}
	for _, subject := range []string{"go" + odd, "Zoë 注文", ":.staging:go" + odd} {
		if v := need(registry.CreateSchema(ctx, subject, text))(t); v.Subject != subject || v.Version != 1 {
			t.Errorf("%s: created %+v", subject, v)
		}
	}
	if got := need(registry.Subjects(sr.InContext(ctx, ".staging")))(t); !slices.Equal(got, []string{":.staging:go" + odd}) {
		t.Errorf("subjects of a context: %q", got)
	}

	const subject = "go-managed"
	need(registry.CreateSchema(ctx, subject, text))(t)
	if got := need(registry.CheckCompatibility(sr.WithParams(ctx, sr.Verbose), subject, -1, number))(t); got.Is || len(got.Messages) == 0 {
		t.Errorf("check: %+v", got)
	}
	if got := registry.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatNone}, subject)[0]; got.Err != nil || got.Level != sr.CompatNone {
		t.Errorf("set the level: %+v", got)
	}
	if got := registry.SetMode(ctx, sr.ModeReadOnly, subject)[0]; got.Err != nil || got.Mode != sr.ModeReadOnly {
		t.Errorf("set the mode: %+v", got)
	}
	if _, err := registry.CreateSchema(ctx, subject, number); refusal(err).SchemaError() != sr.ErrOperationNotPermitted {
		t.Errorf("register in the mode READONLY: %v", err)
	}
	if got := registry.ResetMode(ctx, subject)[0]; got.Err != nil {
		t.Errorf("reset the mode: %+v", got)
	}
	need(registry.CreateSchema(ctx, subject, number))(t)
	if got := registry.ResetCompatibility(ctx, subject)[0]; got.Err != nil {
		t.Errorf("reset the level: %+v", got)
	}
	for _, how := range []sr.DeleteHow{sr.SoftDelete, sr.HardDelete} {
		if got := need(registry.DeleteSubject(ctx, subject, how))(t); !slices.Equal(got, []int{1, 2}) {
			t.Errorf("deleted the versions %v", got)
		}
	}
	if _, err := registry.SubjectVersions(sr.WithParams(ctx, sr.ShowDeleted), subject); refusal(err).SchemaError() != sr.ErrSubjectNotFound {
		t.Errorf("versions of a deleted subject: %v", err)
	}

	if _, err := s.registry(t, "alice", "wrong").Subjects(ctx); refusal(err).StatusCode != http.StatusUnauthorized {
		t.Errorf("wrong password: %v", err)
	}
	if _, err := s.registry(t, "bob", "bob").CreateSchema(ctx, "bob", text); refusal(err).StatusCode != http.StatusForbidden {
		t.Errorf("missing right: %v", err)
	}
}

// refusal returns the registry's error in err, or else an empty one.
func refusal(err error) *sr.ResponseError {
	if e, ok := errors.AsType[*sr.ResponseError](err); ok {
		return e
	}
	return &sr.ResponseError{}
}

// payloads converts orders. Package sr leaves that to other libraries.
type payloads struct {
	encode func(order) []byte
	decode func([]byte) order
}

// codecFor parses a schema of the registry with what it refers to.
func codecFor(t *testing.T, registry *sr.Client, schema sr.Schema, index []int) payloads {
	t.Helper()
	sources := map[string]string{"order.proto": schema.Schema}
	var names avro.SchemaCache
	for _, r := range schema.References {
		sources[r.Name] = need(registry.SchemaTextByVersion(testkit.Context(t, time.Minute), r.Subject, r.Version))(t)
		if schema.Type == sr.TypeAvro {
			need(names.Parse(sources[r.Name]))(t)
		}
	}
	check := func(err error) { need(0, err)(t) }
	text := payloads{
		func(o order) []byte { return need(json.Marshal(o))(t) },
		func(b []byte) (o order) { check(json.Unmarshal(b, &o)); return o },
	}
	switch schema.Type {
	case sr.TypeAvro:
		parsed := need(names.Parse(schema.Schema))(t)
		return payloads{
			func(o order) []byte { return need(parsed.Encode(&o))(t) },
			func(b []byte) (o order) { need(parsed.Decode(b, &o))(t); return o },
		}
	case sr.TypeProtobuf:
		m := dynamicpb.NewMessage(compile(t, sources).Messages().Get(index[0]))
		return payloads{
			func(o order) []byte { check(protojson.Unmarshal(text.encode(o), m)); return need(proto.Marshal(m))(t) },
			func(b []byte) order { check(proto.Unmarshal(b, m)); return text.decode(need(protojson.Marshal(m))(t)) },
		}
	}
	return text
}
