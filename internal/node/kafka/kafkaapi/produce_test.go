package kafkaapi

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// Every version of Produce stores, and every version of Fetch returns, the same bytes, with files
// and in memory.
func TestProduceAndFetchEveryVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		for _, c := range []*dataCluster{newData(t), startData(t, vfs.OS{}, dir, 1)} {
			topic := c.create("orders", 1)
			offset := int64(0)
			for version := int16(3); version <= 13; version++ {
				for _, acks := range []int16{-1, 1} {
					b := batchOf(nil, fmt.Sprint(version), fmt.Sprint(acks))
					resp := call[*kmsg.ProduceResponse](c.cluster, version, produceOf(topic, acks, b))
					p := resp.Topics[0].Partitions[0]
					if p.ErrorCode != 0 || p.BaseOffset != offset {
						t.Fatalf("v%d acks %d: %s at %d, want %d", version, acks, codeName(p.ErrorCode), p.BaseOffset, offset)
					}
					if version >= 13 && resp.Topics[0].TopicID != topic.ID || version < 13 && resp.Topics[0].Topic != "orders" {
						t.Fatalf("v%d: response for %q %v", version, resp.Topics[0].Topic, resp.Topics[0].TopicID)
					}
					stored := record.Batch(b)
					stored.SetBaseOffset(kafka.Offset(offset))
					stored.SetLeaderEpoch(0)
					for v := int16(4); v <= 18; v++ {
						f := c.fetchCall(v, fetchOf(topic, offset)).Topics[0].Partitions[0]
						if f.ErrorCode != 0 || string(f.RecordBatches) != string(stored) || f.HighWatermark != offset+2 || f.LastStableOffset != offset+2 {
							t.Fatalf("fetch v%d: %s, watermark %d, last stable %d\n got %x\nwant %x", v, codeName(f.ErrorCode), f.HighWatermark, f.LastStableOffset, f.RecordBatches, stored)
						}
					}
					offset += 2
				}
			}
			// An offset inside a batch returns the whole batch.
			f := c.fetchCall(12, fetchOf(topic, offset-1)).Topics[0].Partitions[0]
			if got := values(t, f.RecordBatches); len(got) != 2 || got[1] != "1" {
				t.Fatalf("got %q", got)
			}
		}
	})
}

// A request that names a partition twice loses no batch.
func TestProduceTwiceToOnePartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		req := produceOf(c.create("orders", 1), -1, batchOf(nil, "a"), batchOf(nil, "b"))
		req.Topics[0].Partitions[1].Partition = 0
		p := call[*kmsg.ProduceResponse](c.cluster, 12, req).Topics[0].Partitions
		if len(p) != 2 || p[0].ErrorCode != 0 || p[0].BaseOffset != 0 || p[1].ErrorCode != 0 || p[1].BaseOffset != 1 {
			t.Errorf("%+v", p)
		}
	})
}

func TestProduceErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1, "max.message.bytes", "500")
		good := batchOf(nil, "v")
		corrupt := batchOf(nil, "v")
		corrupt[len(corrupt)-1] ^= 1
		numbered := batchOf(nil, "v")
		record.Batch(numbered).SetBaseOffset(3)
		old := batchOf(nil, "v")
		old[16] = 1
		for name, test := range map[string]struct {
			req  *kmsg.ProduceRequest
			want *kafka.Error
		}{
			"acks 2":               {produceOf(topic, 2, good), kafka.ErrInvalidRequiredAcks},
			"unknown partition":    {produceOf(topic, 1, good, good), nil},
			"corrupt":              {produceOf(topic, 1, corrupt), kafka.ErrCorruptMessage},
			"base offset":          {produceOf(topic, 1, numbered), kafka.ErrInvalidRecord},
			"magic 1":              {produceOf(topic, 1, old), kafka.ErrInvalidRecord},
			"two batches":          {produceOf(topic, 1, append(batchOf(nil, "v"), good...)), kafka.ErrInvalidRecord},
			"nothing":              {produceOf(topic, 1, nil), kafka.ErrInvalidRecord},
			"too large":            {produceOf(topic, 1, batchOf(nil, strings.Repeat("x", 500))), kafka.ErrMessageTooLarge},
			"transactional":        {produceOf(topic, 1, batchOf(func(b *record.Builder) { b.Transactional, b.ProducerID, b.BaseSequence = true, 4, 0 }, "v")), kafka.ErrTransactionalIDAuthorizationFailed},
			"control":              {produceOf(topic, 1, batchOf(func(b *record.Builder) { b.Control, b.ProducerID = true, 4 }, "v")), kafka.ErrInvalidRecord},
			"far future":           {produceOf(topic, 1, stamped(time.Now().Add(48*time.Hour))), kafka.ErrInvalidTimestamp},
			"sequence begins at 5": {produceOf(topic, 1, batchOf(func(b *record.Builder) { b.ProducerID, b.ProducerEpoch, b.BaseSequence = 77, 0, 5 }, "v")), nil},
		} {
			p := call[*kmsg.ProduceResponse](c.cluster, 12, test.req).Topics[0].Partitions
			c.wantCode(name, p[0].ErrorCode, test.want)
			if len(p) > 1 {
				c.wantCode(name, p[1].ErrorCode, kafka.ErrUnknownTopicOrPartition)
			}
			if test.want != nil && (p[0].BaseOffset != -1 || p[0].LogAppendTime != -1 || deref(p[0].ErrorMessage) == "<nil>") {
				t.Errorf("%s: offset %d, time %d, message %s", name, p[0].BaseOffset, p[0].LogAppendTime, deref(p[0].ErrorMessage))
			}
		}
		// KIP-467: the failed record and the reason.
		p := c.produceOne(topic, 1, stamped(time.Now().Add(48*time.Hour)))
		if len(p.ErrorRecords) != 1 || p.ErrorRecords[0].RelativeOffset != 0 || p.LogStartOffset != 0 {
			t.Errorf("%+v", p)
		}
	})
}

func TestDecompressedRecordLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1, "max.decompressed.message.bytes", "1000")
		for size, want := range map[int]*kafka.Error{900: nil, 1000: kafka.ErrInvalidRecord} {
			b := record.NewBuilder()
			b.Codec = record.Gzip
			b.Add(time.Now().UnixMilli(), nil, make([]byte, size))
			b.Add(time.Now().UnixMilli(), nil, make([]byte, size))
			batch, err := b.AppendTo(nil, new(record.Codecs))
			if err != nil {
				t.Fatal(err)
			}
			c.wantCode("compressed", c.produceOne(topic, 1, batch).ErrorCode, want)
			c.wantCode("uncompressed", c.produceOne(topic, 1, batchOf(nil, strings.Repeat("x", size))).ErrorCode, nil)
		}
	})
}

func stamped(at time.Time) []byte {
	b := record.NewBuilder()
	b.Add(at.UnixMilli(), nil, []byte("v"))
	return b.Build()
}

func TestProduceToUnknownTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		gone := c.create("gone", 1)
		c.deleteTopic(gone)
		b := batchOf(nil, "v")
		p := call[*kmsg.ProduceResponse](c.cluster, 12, produceOf(gone, -1, b)).Topics[0].Partitions[0]
		c.wantCode("by name", p.ErrorCode, kafka.ErrUnknownTopicOrPartition)
		p = call[*kmsg.ProduceResponse](c.cluster, 13, produceOf(gone, -1, b)).Topics[0].Partitions[0]
		c.wantCode("by ID", p.ErrorCode, kafka.ErrUnknownTopicID)
		again := c.create("gone", 1)
		p = call[*kmsg.ProduceResponse](c.cluster, 13, produceOf(gone, -1, b)).Topics[0].Partitions[0]
		c.wantCode("by the old ID", p.ErrorCode, kafka.ErrUnknownTopicID)
		c.mustProduce(again, "v")
	})
}

func TestProduceWithoutAcks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1)
		resp := c.dispatch(9, produceOf(topic, 0, batchOf(nil, "a")))(t.Context())
		if resp.Message != nil || resp.Payload != nil || resp.Close {
			t.Fatalf("response to acks=0: %+v", resp)
		}
		resp = c.dispatch(9, produceOf(topic, 0, nil))(t.Context())
		if resp.Message != nil || !resp.Close {
			t.Fatalf("connection not closed after an error with acks=0: %+v", resp)
		}
		if at := c.mustProduce(topic, "b"); at != 1 {
			t.Fatalf("appended at %d", at)
		}
	})
}

// Records are appended in the order of the handlers' first halves, independently of the replies.
func TestProduceKeepsRequestOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1)
		var replies []Reply
		for i := range 20 {
			replies = append(replies, c.dispatch(9, produceOf(topic, -1, batchOf(nil, fmt.Sprint(i)))))
		}
		for i, reply := range replies {
			p := reply(t.Context()).Message.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
			if p.ErrorCode != 0 || p.BaseOffset != int64(i) {
				t.Fatalf("request %d: %s at %d", i, codeName(p.ErrorCode), p.BaseOffset)
			}
		}
		f := c.fetchCall(12, fetchOf(topic, 0)).Topics[0].Partitions[0]
		for i, v := range values(t, f.RecordBatches) {
			if v != fmt.Sprint(i) {
				t.Fatalf("record %d is %s", i, v)
			}
		}
	})
}

func TestProduceIdempotent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1)
		id := call[*kmsg.InitProducerIDResponse](c.cluster, 4, kmsg.NewPtrInitProducerIDRequest()).ProducerID
		send := func(epoch kafka.ProducerEpoch, sequence int32) kmsg.ProduceResponseTopicPartition {
			return c.produceOne(topic, -1, batchOf(func(b *record.Builder) {
				b.ProducerID, b.ProducerEpoch, b.BaseSequence = kafka.ProducerID(id), epoch, sequence
			}, "x", "y"))
		}
		for i := range int32(7) {
			if p := send(0, 2*i); p.ErrorCode != 0 || p.BaseOffset != int64(2*i) {
				t.Fatalf("%s at %d", codeName(p.ErrorCode), p.BaseOffset)
			}
		}
		for i := range int32(5) { // the last five batches are remembered
			if p := send(0, 2*(i+2)); p.ErrorCode != 0 || p.BaseOffset != int64(2*(i+2)) {
				t.Fatalf("duplicate: %s at %d", codeName(p.ErrorCode), p.BaseOffset)
			}
		}
		c.wantCode("a gap", send(0, 20).ErrorCode, kafka.ErrOutOfOrderSequenceNumber)
		c.wantCode("a new epoch", send(1, 0).ErrorCode, nil)
		c.wantCode("the old epoch", send(0, 14).ErrorCode, kafka.ErrInvalidProducerEpoch)
		if end := c.mustProduce(topic, "z"); end != 16 {
			t.Fatalf("log end offset %d: a duplicate was stored", end)
		}
	})
}

func TestProduceRecompressesAndStamps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1, "compression.type", "zstd", "message.timestamp.type", "LogAppendTime")
		before := time.Now().UnixMilli()
		p := c.produceOne(topic, -1, batchOf(func(b *record.Builder) { b.Codec = record.None }, strings.Repeat("a", 300)))
		if p.ErrorCode != 0 || p.LogAppendTime < before {
			t.Fatalf("%s, append time %d", codeName(p.ErrorCode), p.LogAppendTime)
		}
		f := c.fetchCall(12, fetchOf(topic, 0)).Topics[0].Partitions[0]
		b := record.Batch(f.RecordBatches)
		if b.Codec() != record.Zstd || b.MaxTimestamp() != p.LogAppendTime || !b.VerifyCRC() {
			t.Fatalf("stored with %s, time %d", b.Codec(), b.MaxTimestamp())
		}
		if got := values(t, f.RecordBatches); len(got) != 1 || len(got[0]) != 300 {
			t.Fatalf("got %d records", len(got))
		}
		old := c.fetchCall(9, fetchOf(topic, 0)).Topics[0].Partitions[0] // many clients that support zstd use old versions
		c.wantCode("fetch zstd before version 10", old.ErrorCode, nil)
		if !bytes.Equal(old.RecordBatches, f.RecordBatches) {
			t.Errorf("version 9 returned %d bytes, want %d", len(old.RecordBatches), len(f.RecordBatches))
		}
		zstd := batchOf(nil, "v")
		binary.BigEndian.PutUint16(zstd[21:], uint16(record.Zstd))
		resp := call[*kmsg.ProduceResponse](c.cluster, 6, produceOf(topic, -1, zstd)).Topics[0].Partitions[0]
		c.wantCode("zstd before version 7", resp.ErrorCode, kafka.ErrUnsupportedCompressionType)
	})
}

func TestInitProducerID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		seen := map[int64]bool{}
		every(c.cluster, 22, func(version int16) {
			for range 3 {
				resp := call[*kmsg.InitProducerIDResponse](c.cluster, version, kmsg.NewPtrInitProducerIDRequest())
				if resp.ErrorCode != 0 || resp.ProducerEpoch != 0 || seen[resp.ProducerID] {
					t.Fatalf("v%d: %+v", version, resp)
				}
				seen[resp.ProducerID] = true
			}
		})
		req := kmsg.NewPtrInitProducerIDRequest()
		req.ProducerID, req.ProducerEpoch = 5, 3
		if resp := call[*kmsg.InitProducerIDResponse](c.cluster, 4, req); resp.ErrorCode != 0 || resp.ProducerID == 5 {
			t.Fatalf("%+v", resp)
		}
		req.ProducerEpoch = -1
		resp := call[*kmsg.InitProducerIDResponse](c.cluster, 4, req)
		c.wantCode("an ID without an epoch", resp.ErrorCode, kafka.ErrInvalidRequest)
		req = kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID, req.TransactionTimeoutMillis = kmsg.StringPtr(""), 1000
		resp = call[*kmsg.InitProducerIDResponse](c.cluster, 4, req)
		c.wantCode("an empty transactional ID", resp.ErrorCode, kafka.ErrInvalidRequest)
		if resp.ProducerID != -1 || resp.ProducerEpoch != -1 {
			t.Fatalf("%+v", resp)
		}
	})
}

// A refused batch does not affect other partitions.
func TestProduceRefusesOnePartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("t", 2)
		bad := batchOf(nil, "v")
		bad[len(bad)-1]++
		req := produceOf(topic, 1, bad)
		good := kmsg.NewProduceRequestTopicPartition()
		good.Partition, good.Records = 1, batchOf(nil, "v")
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, good)
		rows := call[*kmsg.ProduceResponse](c.cluster, 9, req).Topics[0].Partitions
		c.wantCode("the broken batch", rows[0].ErrorCode, kafka.ErrCorruptMessage)
		if rows[1].ErrorCode != 0 || rows[1].BaseOffset != 0 {
			t.Errorf("the other partition: %+v", rows[1])
		}
	})
}

// The partitions of a request share a group commit, however long their appends take.
func TestProduceSharesCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const partitions = 8
		disk := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		c := startData(t, disk, "/data", 1)
		topic := c.create("t", partitions)
		groups := func(value string) int64 {
			req := produceOf(topic, -1, batchOf(nil, value))
			for i := range int32(partitions - 1) {
				req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ProduceRequestTopicPartition{Partition: i + 1, Records: batchOf(nil, value)})
			}
			before := c.store.Stats().WAL.Groups
			for _, row := range call[*kmsg.ProduceResponse](c.cluster, 9, req).Topics[0].Partitions {
				c.wantCode("produce", row.ErrorCode, nil)
			}
			return c.store.Stats().WAL.Groups - before
		}
		groups("first")
		disk.Add(vfstest.Rule{Path: "*.log", Op: vfstest.OpWrite, Delay: 2 * time.Millisecond})
		if n := groups("small"); n != 1 {
			t.Errorf("%d group commits for one request", n)
		}
		if n := groups(string(make([]byte, 120_000))); n != 1 {
			t.Errorf("%d group commits for a request of Java's default size", n)
		}
	})
}

// The frame of a large request is reused before the response is written.
func TestLargeProduceFreesItsFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 1)
		sent := produceOf(topic, -1, batchOf(nil, string(make([]byte, 100<<10))))
		sent.Version, sent.TransactionID = 9, new("id")
		sent.Topics = append(sent.Topics, kmsg.ProduceRequestTopic{Topic: "unknown"})
		frame, req := sent.AppendTo(nil), &kmsg.ProduceRequest{Version: 9}
		if err := req.UnsafeReadFrom(frame); err != nil {
			t.Fatal(err)
		}
		request := &Request{Version: 9, Conn: c.conn, Body: req}
		reply := c.Dispatch(t.Context(), request)
		if !request.Stored || req.Topics[0].Partitions[0].Records != nil {
			t.Fatal("the request keeps its frame")
		}
		clear(frame)
		topics := reply(t.Context()).Message.(*kmsg.ProduceResponse).Topics
		c.wantCode("produce", topics[0].Partitions[0].ErrorCode, nil)
		if topics[0].Topic != "orders" || topics[1].Topic != "unknown" || *req.TransactionID != "id" {
			t.Errorf("strings point into the frame: %q, %q, %q", topics[0].Topic, topics[1].Topic, *req.TransactionID)
		}
	})
}

// BenchmarkProduce runs 128 connections that send 1 KiB at a time with acks=all and fsync, without
// the network.
func BenchmarkProduce(b *testing.B) {
	c := startData(b, vfs.OS{}, b.TempDir(), 1)
	topic := c.create("orders", 1)
	value := bytes.Repeat([]byte("x"), 1024)
	var failed atomic.Int64
	left := atomic.Int64{}
	left.Store(int64(b.N))
	b.ReportAllocs()
	b.SetBytes(1024)
	b.ResetTimer()
	var clients sync.WaitGroup
	for range 128 {
		clients.Go(func() {
			batch := batchOf(nil, string(value))
			req := produceOf(topic, -1, batch)
			req.Version = 9
			request := &Request{}
			records := req.Topics[0].Partitions[0].Records
			for left.Add(-1) >= 0 {
				record.Batch(records).SetBaseOffset(0)
				request.Reset()
				request.Version, request.Conn, request.Body = 9, c.conn, req
				resp := c.Dispatch(b.Context(), request)(b.Context())
				if resp.Message.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode != 0 {
					failed.Add(1)
				}
			}
		})
	}
	clients.Wait()
	b.StopTimer()
	if failed.Load() > 0 {
		b.Fatalf("%d failed", failed.Load())
	}
}

// The coordinator is asked about one producer for all partitions of a request.
func TestProduceOfTwoTransactionalProducers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("orders", 2)
		from := func(id kafka.ProducerID) []byte {
			return batchOf(func(b *record.Builder) {
				b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = id, 0, 0, true
			}, "a")
		}
		req := produceOf(topic, -1, from(1), from(2))
		req.TransactionID = kmsg.StringPtr("writer")
		for _, p := range call[*kmsg.ProduceResponse](c.cluster, 12, req).Topics[0].Partitions {
			c.wantCode("produce", p.ErrorCode, kafka.ErrInvalidProducerIDMapping)
		}
	})
}

// Only the coordinators write to internal topics: a marker in them would be no part of their state.
func TestInternalTopicsAreNotAddedToTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		c.create("orders", 1)
		req := kmsg.NewPtrAddPartitionsToTxnRequest()
		req.TransactionalID, req.Topics = "writer", []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "orders", Partitions: []int32{0}}, {Topic: kafka.TransactionStateTopic, Partitions: []int32{0}}}
		resp := call[*kmsg.AddPartitionsToTxnResponse](c.cluster, 3, req)
		c.wantCode("orders", resp.Topics[0].Partitions[0].ErrorCode, kafka.ErrOperationNotAttempted)
		c.wantCode("internal", resp.Topics[1].Partitions[0].ErrorCode, kafka.ErrTopicAuthorizationFailed)
	})
}
