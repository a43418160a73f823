package kafkaapi

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/coord/schemas/validate"
	"chronik/internal/testing/testkit"
)

const validateValues = "confluent.value.schema.validation"

// watchedRegistry counts how often the node catches up, and can make that fail.
type watchedRegistry struct {
	*schemas.Service
	rounds atomic.Int64
	down   atomic.Bool
}

func (r *watchedRegistry) CatchUp(ctx context.Context) error {
	if r.rounds.Add(1); r.down.Load() {
		return schemas.NoLeader.With("no leader")
	}
	return r.Service.CatchUp(ctx)
}

// withStrings starts a registry in which the subject orders-value has the schema "string".
func (c *dataCluster) withStrings() (r *watchedRegistry, id int32) {
	c.t.Helper()
	r = &watchedRegistry{Service: schemas.New(schemas.Options{NodeID: 1, Store: c.controller, Replicas: c.Replicas,
		Parse: serde.Parse, Config: c.Config, Clock: c.Clock, Logger: c.Logger})}
	c.t.Cleanup(testkit.Run(c.t, r.Run))
	c.Validator = validate.New(r, c.Clock, c.Logger)
	v, _, err := r.Register(c.t.Context(), "orders-value", schemas.Request{Text: `"string"`})
	if err == nil {
		err = r.Service.CatchUp(c.t.Context())
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return r, v.ID
}

func framedString(id int32, text string) string {
	b := binary.BigEndian.AppendUint32([]byte{0}, uint32(id))
	return string(binary.AppendVarint(b, int64(len(text)))) + text
}

// framing turns a payload into a record that names its schema.
type framing func(payload []byte) record.Record

func withPrefix(id int32) framing {
	return func(text []byte) record.Record { return record.Record{Value: []byte(framedString(id, string(text)))} }
}

// sender returns a function that produces the same batch again and again, with one Request.
func (c *dataCluster) sender(topic *metadata.Topic, codec record.Codec, frame framing, records, size int) func() {
	b, text, random := record.NewBuilder(), make([]byte, size), rand.New(rand.NewPCG(1, 2))
	for range records {
		for i := range text {
			text[i] = " etaoinshrdlucmf"[random.IntN(16)]
		}
		r := frame(text)
		b.Add(time.Now().UnixMilli(), nil, r.Value, r.Headers...)
	}
	b.Codec = codec
	batch, err := b.AppendTo(nil, &record.Codecs{})
	if err != nil {
		c.t.Fatal(err)
	}
	req, request := produceOf(topic, -1, batch), &Request{}
	req.Version = 9
	return func() {
		record.Batch(req.Topics[0].Partitions[0].Records).SetBaseOffset(0)
		request.Reset()
		request.Version, request.Conn, request.Body = 9, c.conn, req
		resp := c.Dispatch(c.t.Context(), request)(c.t.Context()).Message.(*kmsg.ProduceResponse)
		if p := &resp.Topics[0].Partitions[0]; p.ErrorCode != 0 {
			c.t.Fatalf("produce: %s: %s", codeName(p.ErrorCode), deref(p.ErrorMessage))
		}
		req.Topics[0].Partitions[0].Records = batch // a large request has dropped its records
	}
}

// While the registry is down, a batch with an unknown ID gets a retriable error, and the producer's
// later batches do not overtake it.
func TestValidationWithoutRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		r, known := c.withStrings()
		topic := c.create("orders", 1, validateValues, "true")
		send := func(sequence, id int32) int16 {
			from := func(b *record.Builder) { b.ProducerID, b.ProducerEpoch, b.BaseSequence = 7, 0, sequence }
			return c.produceOne(topic, -1, batchOf(from, framedString(id, "a"))).ErrorCode
		}
		r.down.Store(true)
		c.wantCode("unknown ID", send(0, known+1), kafka.ErrNotEnoughReplicas)
		c.wantCode("next batch", send(1, known), kafka.ErrNotEnoughReplicas)
		c.wantCode("no ID", c.produceOne(topic, -1, batchOf(nil, "plain text")).ErrorCode, kafka.ErrInvalidRecord)
		c.mustProduce(topic, framedString(known, "a"))
		r.down.Store(false)
		c.wantCode("unknown ID", send(0, known+1), kafka.ErrInvalidRecord)
		c.wantCode("the same sequence", send(0, known), nil)
		c.wantCode("next batch", send(1, known), nil)
		if got := r.rounds.Load(); got != 2 {
			t.Errorf("%d rounds, want one for each unknown ID", got)
		}
	})
}

// Requests that were received before a round began share that round, and keep their order.
func TestValidationSharesRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		r, known := c.withStrings()
		topic := c.create("orders", 1, validateValues, "true")
		var replies []Reply
		received := time.Now().Add(-time.Millisecond)
		for i := range int32(100) {
			req := produceOf(topic, -1, batchOf(nil, framedString(known+(i+1)%2*(i+1), "a")))
			req.Version = 9
			request := &Request{Version: 9, Conn: c.conn, Body: req, Received: received}
			replies = append(replies, c.Dispatch(t.Context(), request))
		}
		for i, reply := range replies {
			p := reply(t.Context()).Message.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
			if i%2 == 0 {
				c.wantCode("unknown ID", p.ErrorCode, kafka.ErrInvalidRecord)
			} else if p.ErrorCode != 0 || p.BaseOffset != int64(i/2) {
				t.Errorf("request %d: %s at offset %d", i, codeName(p.ErrorCode), p.BaseOffset)
			}
		}
		if got := r.rounds.Load(); got != 1 {
			t.Errorf("%d rounds, want 1", got)
		}
	})
}

// A request that has used its steps gets a retriable error for its other batches, and a batch that
// needs more than its own is refused.
func TestValidationBudgets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		r, _ := c.withStrings()
		v, _, err := r.Register(t.Context(), "large-value", schemas.Request{Text: `"bytes"`})
		if err != nil {
			t.Fatal(err)
		}
		topic := c.create("large", 3, validateValues, "payload")
		value := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(v.ID)), make([]byte, 1<<20)...)
		batch := func(mebibytes int, sequence int32) []byte {
			b := record.NewBuilder()
			b.Codec, b.ProducerID, b.ProducerEpoch, b.BaseSequence = record.Zstd, 7, 0, sequence
			for range mebibytes {
				b.Add(time.Now().UnixMilli(), nil, value)
			}
			out, err := b.AppendTo(nil, &record.Codecs{})
			if err != nil {
				t.Fatal(err)
			}
			return out
		}
		send := func(batches ...[]byte) []kmsg.ProduceResponseTopicPartition {
			return call[*kmsg.ProduceResponse](c.cluster, 12, produceOf(topic, -1, batches...)).Topics[0].Partitions
		}
		if err := r.CatchUp(t.Context()); err != nil {
			t.Fatal(err)
		}
		large, small := batch(70, 0), batch(1, 0)
		got := send(large, large, small)
		for i, want := range []*kafka.Error{kafka.ErrInvalidRecord, kafka.ErrInvalidRecord, kafka.ErrNotEnoughReplicas} {
			c.wantCode(fmt.Sprint("batch ", i), got[i].ErrorCode, want)
		}
		if message := deref(got[0].ErrorMessage); !strings.Contains(message, "send smaller batches") {
			t.Errorf("the large batch: %s", message)
		}
		next := batch(1, 1)
		c.wantCode("the batch after a postponed one", send(small, small, next)[2].ErrorCode, kafka.ErrNotEnoughReplicas)
		c.wantCode("the postponed batch", send(next, next, small)[2].ErrorCode, nil)
	})
}

// BenchmarkValidation sends batches of 128 KiB in turn to a topic with validation and to one
// without, and reports the medians. There is no network, replication or fsync, so the share of
// validation is the highest possible.
func BenchmarkValidation(b *testing.B) {
	for _, kind := range []string{"prefix", "traced", "header", "names", "names-header", "payload"} {
		for _, codec := range []record.Codec{record.None, record.LZ4, record.Zstd} {
			for _, size := range []int{100, 1000} {
				name := fmt.Sprintf("%s/%s/%dB", kind, codec, size)
				b.Run(name, func(b *testing.B) { compareRates(b, kind, codec, size) })
			}
		}
	}
}

// framingOf registers the schemas for a kind of records, and returns the keys of their topic.
func (c *dataCluster) framingOf(kind string) (framing, []string) {
	r, id := c.withStrings()
	keys, random := []string{validateValues, "true"}, rand.New(rand.NewPCG(3, 4))
	register := func(subject string, request schemas.Request) schemas.Version {
		v, _, err := r.Register(c.t.Context(), subject, request)
		if err != nil {
			c.t.Fatal(err)
		}
		return v
	}
	v, indexes := register("orders-value", schemas.Request{Text: `"string"`}), []string{""}
	switch kind {
	case "payload":
		return withPrefix(id), []string{validateValues, "payload"}
	case "names", "names-header": // four messages in any order
		const text = `syntax = "proto3"; message A {} message B {} message C {} message D {}`
		for _, subject := range []string{"A", "B", "C", "D"} {
			v = register(subject, schemas.Request{Type: "PROTOBUF", Text: text})
		}
		indexes = []string{"\x00", "\x02\x02", "\x02\x04", "\x02\x06"}
		keys = append(keys, "confluent.value.subject.name.strategy", "RecordNameStrategy")
	}
	return func(payload []byte) (r record.Record) {
		message := []byte(indexes[random.IntN(len(indexes))])
		if kind == "traced" {
			trace := fmt.Appendf(nil, "00-%032x-%016x-01", random.Uint64(), random.Uint64())
			r.Headers = []record.Header{{Key: "traceparent", Value: trace}}
		}
		if r.Value = payload; strings.HasSuffix(kind, "header") {
			r.Headers = []record.Header{{Key: serde.Value.Header(), Value: slices.Concat([]byte{1}, v.GUID[:], message)}}
		} else {
			r.Value = slices.Concat(binary.BigEndian.AppendUint32([]byte{0}, uint32(v.ID)), message, payload)
		}
		return r
	}, keys
}

func compareRates(b *testing.B, kind string, codec record.Codec, size int) {
	c := startData(b, vfs.OS{}, b.TempDir(), 1)
	frame, keys := c.framingOf(kind)
	records := 128 << 10 / size
	senders := [2]func(){
		c.sender(c.create("plain", 1, "sync", "interval"), codec, frame, records, size),
		c.sender(c.create("orders", 1, append(keys, "sync", "interval")...), codec, frame, records, size),
	}
	var times [2][]float64
	for b.Loop() {
		for i, send := range senders {
			start := time.Now()
			send()
			times[i] = append(times[i], float64(time.Since(start))/float64(records))
		}
	}
	slices.Sort(times[0])
	slices.Sort(times[1])
	plain, validated := times[0][b.N/2], times[1][b.N/2]
	b.ReportMetric(plain, "plain-ns/record")
	b.ReportMetric(validated, "validated-ns/record")
	b.ReportMetric(100*(1-plain/validated), "%-of-rate")
}
