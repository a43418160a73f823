package nodes

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// customer returns the text of the record at an offset. It repeats itself, so that codecs use it.
func customer(offset int) string { return strings.Repeat(fmt.Sprintf("<customer %d>", offset), 20) }

// customers writes a batch with the offsets from up to to, in a codec that depends on from.
func (c *copying) customers(topic string, from, to int) {
	c.t.Helper()
	codecs := []kgo.CompressionCodec{kgo.ZstdCompression(), kgo.GzipCompression(), kgo.SnappyCompression(),
		kgo.Lz4Compression(), kgo.NoCompression()}
	client := c.Client(c.t, kgo.ProducerBatchCompression(codecs[from%len(codecs)]), kgo.ProducerLinger(time.Second),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer client.Close()
	var records []*kgo.Record
	for i := from; i < to; i++ {
		text := []byte(customer(i))
		records = append(records, &kgo.Record{Topic: topic, Key: text, Value: text,
			Headers: []kgo.RecordHeader{{Key: "id", Value: text}}})
	}
	nodetest.MustProduce(c.t, client, records...)
}

// erase starts an erasure of offsets of a topic's first partition, without a search.
func (c *copying) erase(topic string, offsets ...int) metadata.ErasureID {
	c.t.Helper()
	return c.eraseSearched(nil, topic, offsets...)
}

// eraseSearched is like erase, after a search of some topics.
func (c *copying) eraseSearched(searched []kafka.TopicID, topic string, offsets ...int) metadata.ErasureID {
	c.t.Helper()
	return c.eraseIn(searched, c.Image().Topic(topic).TopicPartition(0), offsets...)
}

func (c *copying) eraseIn(searched []kafka.TopicID, id kafka.TopicPartition, offsets ...int) metadata.ErasureID {
	c.t.Helper()
	var ranges []erased.Range
	for _, o := range offsets {
		ranges = append(ranges, erased.Range{From: kafka.Offset(o), End: kafka.Offset(o + 1), Epoch: erased.AnyEpoch})
	}
	cmd := &metadata.Erase{Searched: searched,
		Partitions: []metadata.ErasedPartition{{Partition: id, Offsets: erased.ListOf(ranges...).Pack()}}}
	_, _ = rand.Read(cmd.Request[:])
	c.must(c.Controller.ChangeErasures(c.ctx, metadata.ChangeErasures{Erase: cmd}, false))
	return c.Image().ErasureOf(cmd.Request).ID
}

// awaitErased waits for a receipt, and at once looks for the records in the bucket.
func (c *copying) awaitErased(id metadata.ErasureID, within time.Duration, offsets ...int) {
	c.t.Helper()
	for end := time.Now().Add(within); !c.Image().Erasure(id).Complete(); time.Sleep(time.Second) {
		if time.Now().After(end) {
			c.t.Fatalf("erasure %d is not complete after %v: %+v", id, within, c.Image().Erasure(id).Places)
		}
	}
	if keys := c.holding(offsets...); keys != nil {
		c.t.Fatalf("erasure %d is complete, but its records are in %v", id, keys)
	}
}

// wantWaiting checks what the place "bucket" waits for.
func (c *copying) wantWaiting(id metadata.ErasureID, text string) {
	c.t.Helper()
	e := c.Image().Erasure(id)
	if !slices.ContainsFunc(e.Places, func(p metadata.ErasurePlace) bool {
		return p.Name == metadata.PlaceBucket && strings.Contains(p.Waiting, text)
	}) {
		c.t.Fatalf("the bucket should wait for %q: %+v", text, e.Places)
	}
}

// holding returns the objects that have the record at any of the offsets, in any codec.
func (c *copying) holding(offsets ...int) (keys []string) {
	c.t.Helper()
	return c.holdingText(lists.Map(offsets, customer)...)
}

func (c *copying) holdingText(texts ...string) (keys []string) {
	c.t.Helper()
	for o, err := range c.bucket.List(c.ctx, "", "") {
		c.must(err)
		content, err := bucket.ReadAll(c.ctx, c.bucket, o.Key, 1<<30)
		if errors.Is(err, bucket.ErrNotFound) {
			continue
		}
		c.must(err)
		var batches []byte
		if s, err := format.Open(bytes.NewReader(content), o.Size); err == nil {
			batches = content[:s.Bytes]
		} else if p, err := format.OpenPack(bytes.NewReader(content), o.Size); err == nil {
			batches = content[:p.Bytes]
		}
		for b, err := range record.Batches(batches) {
			c.must(err)
			var buffer record.Buffer
			plain, err := new(record.Codecs).Plain(&buffer, b, 0)
			c.must(err)
			content = append(slices.Clip(content), plain...)
			buffer.Release()
		}
		if slices.ContainsFunc(texts, func(text string) bool { return bytes.Contains(content, []byte(text)) }) {
			keys = append(keys, o.Key)
		}
	}
	return keys
}

// wantCustomers checks that a topic has the offsets from up to to, except for the erased ones.
func (c *copying) wantCustomers(topic string, from, to int, gone ...int) {
	c.t.Helper()
	var got, want []string
	for _, r := range read(testkit.Context(c.t, 2*time.Minute), c.t, c.Node, topic) {
		text := customer(int(r.Offset))
		got = append(got, fmt.Sprint(r.Offset, string(r.Key) == text && string(r.Value) == text))
	}
	for offset := from; offset < to; offset++ {
		if !slices.Contains(gone, offset) {
			want = append(want, fmt.Sprint(offset, true))
		}
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("%s has the offsets %v, want %v", topic, got, want)
	}
}
