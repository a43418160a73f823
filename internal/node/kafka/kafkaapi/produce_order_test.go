package kafkaapi

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/store"
	"chronik/internal/testing/vfstest"
)

var (
	errEarly = kafka.ErrNotEnoughReplicas
	errGap   = kafka.ErrOutOfOrderSequenceNumber
)

// sequencer sends batches of one record to partition 0 of a topic, as an idempotent producer.
type sequencer struct {
	*dataCluster
	topic *metadata.Topic
	id    kafka.ProducerID
	value string
}

func (s *sequencer) request(sequence int32) *kmsg.ProduceRequest {
	from := func(b *record.Builder) { b.ProducerID, b.ProducerEpoch, b.BaseSequence = s.id, 0, sequence }
	return produceOf(s.topic, -1, batchOf(from, s.value))
}

// want sends a batch for each sequence number.
func (s *sequencer) want(want *kafka.Error, sequences ...int32) {
	s.t.Helper()
	for _, sequence := range sequences {
		got := call[*kmsg.ProduceResponse](s.cluster, 12, s.request(sequence)).Topics[0].Partitions[0]
		s.wantCode(fmt.Sprintf("producer %d, sequence number %d", s.id, sequence), got.ErrorCode, want)
	}
}

// refuse sends a batch that exceeds a quota.
func (s *sequencer) refuse(sequence int32) {
	s.t.Helper()
	req := s.request(sequence)
	req.Version = 12
	reply := s.Dispatch(s.t.Context(), &Request{Version: 12, Conn: s.conn, Body: req, OverQuota: kafka.ErrRequestTimedOut})
	got := reply(s.t.Context()).Message.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	s.wantCode("over the quota", got.ErrorCode, kafka.ErrRequestTimedOut)
}

func TestGapsAfterRefusals(t *testing.T) {
	for name, run := range map[string]func(s *sequencer){
		"a known producer, in several rounds": func(s *sequencer) {
			s.want(nil, 0)
			for range 3 {
				s.refuse(1)
				s.want(errEarly, 2, 3)
			}
			s.want(nil, 1)
			s.refuse(2)
			s.want(errEarly, 3, 4)
			s.want(nil, 2, 3, 4)
			s.want(errGap, 6)
		},
		"a new producer": func(s *sequencer) {
			s.refuse(0)
			s.want(errEarly, 1)
			s.want(nil, 0, 1)
		},
		"an expired producer": func(s *sequencer) {
			s.refuse(40)
			s.want(errEarly, 41)
			s.want(nil, 40, 41)
		},
		"sequence numbers wrap around": func(s *sequencer) {
			s.want(nil, math.MaxInt32-1)
			s.refuse(math.MaxInt32)
			s.want(errEarly, 0, 1)
			s.want(nil, math.MaxInt32, 0, 1)
		},
		"the producer gives up the refused batch": func(s *sequencer) {
			s.want(nil, 0)
			s.refuse(1)
			s.want(errEarly, 2, 3)
			s.want(errGap, 2)
		},
		"the producer gives up, and uses a new connection each time": func(s *sequencer) {
			s.want(nil, 0)
			s.refuse(1)
			s.conn.ID++
			s.want(errEarly, 2)
			time.Sleep(store.RetryWindow + time.Second)
			s.conn.ID++
			s.want(errGap, 2)
		},
		"a batch is refused for good": func(s *sequencer) {
			s.want(nil, 0)
			s.refuse(1)
			s.value = strings.Repeat("x", 2000)
			s.want(kafka.ErrMessageTooLarge, 1)
			s.value = ""
			s.want(errGap, 2)
		},
		"the first batch is too large, and is split": func(s *sequencer) {
			s.value = strings.Repeat("x", 600)
			from := func(b *record.Builder) { b.ProducerID, b.ProducerEpoch, b.BaseSequence = s.id, 0, 0 }
			got := call[*kmsg.ProduceResponse](s.cluster, 12, produceOf(s.topic, -1, batchOf(from, s.value, s.value)))
			s.wantCode("two records", got.Topics[0].Partitions[0].ErrorCode, kafka.ErrMessageTooLarge)
			s.want(errEarly, 2)
			s.want(nil, 0, 1, 2)
		},
		"requests of an abandoned connection arrive in between": func(s *sequencer) {
			const abandoned, current = 1, 2
			on := func(conn uint64) *sequencer { s.conn.ID = conn; return s }
			s.want(nil, 0)
			on(abandoned).refuse(1)
			on(current).refuse(1)
			on(abandoned).want(errEarly, 2, 3)
			on(current).want(errEarly, 2)
			on(abandoned).want(nil, 1)
			on(current).want(errEarly, 3)
			on(current).want(nil, 1, 2, 3)
		},
		"the topic is unknown at first": func(s *sequencer) {
			s.topic = &metadata.Topic{Name: "later"}
			s.want(kafka.ErrUnknownTopicOrPartition, 0)
			s.topic = s.create("later", 1)
			s.want(errEarly, 1)
			s.want(nil, 0, 1)
		},
		"another producer is not affected": func(s *sequencer) {
			s.refuse(0)
			s.id++
			s.want(nil, 5)
			s.want(errGap, 7)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newData(t)
				run(&sequencer{dataCluster: c, topic: c.create("orders", 1, "max.message.bytes", "1000"), id: 7})
			})
		})
	}
}

// A new leader does not know which batches were refused before.
func TestGapsAtANewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(0)
		c := startData(t, fs, "/data", 1)
		s := &sequencer{dataCluster: c, topic: c.create("orders", 1)}
		as := func(id kafka.ProducerID) *sequencer { s.id = id; return s }
		const refused, skipping, late, fresh, expired, lateExpired = 1, 2, 3, 4, 5, 6
		as(refused).want(nil, 0)
		as(skipping).want(nil, 0)
		as(late).want(nil, 0)
		s.dataCluster = c.restart(fs, "/data", 2)

		as(refused).want(errEarly, 2, 3)
		as(refused).want(nil, 1, 2, 3)
		as(refused).want(errGap, 5) // this leader has seen all attempts since 3

		as(skipping).want(errEarly, 2, 3)
		s.conn.ID++
		as(skipping).want(errGap, 2)

		as(fresh).want(errEarly, 1)
		as(fresh).want(nil, 0, 1)

		as(expired).want(errEarly, 40, 41)
		as(expired).want(nil, 40, 41)

		time.Sleep(store.RetryWindow)
		as(late).want(errGap, 2)
		as(lateExpired).want(nil, 40)
	})
}

func TestRefusalsAreBounded(t *testing.T) {
	var all refusals
	at := time.Unix(1_000_000, 0)
	batch := func(stream uint64, sequence int32) attempt {
		return attempt{stream: stream, sequence: sequence, at: at}
	}
	want := func(what string, a attempt, want replica.Order) {
		t.Helper()
		if got, _ := all.order(a); got != want {
			t.Errorf("%s: order %d, want %d", what, got, want)
		}
	}
	flood := func(pause time.Duration) {
		for n := range uint64(3 * refusalsPerShard) {
			all.note(batch((1+n)*refusalShards, 0), true)
			at = at.Add(pause)
			if size := len(all[0].byStream); size > refusalsPerShard {
				t.Fatalf("a shard has %d refusals", size)
			}
		}
	}
	flood(store.RetryWindow / 100)
	want("after refusals have expired", batch(0, 1), replica.OrderUnknown)

	all.note(batch(0, 0), true)
	flood(0)
	want("behind a dropped refusal", batch(0, 1), replica.OrderBehind)
	all.note(batch(0, 1), true)
	want("its retry", batch(0, 1), replica.OrderOldest)
	at = at.Add(store.RetryWindow + time.Second)
	want("later", batch(0, 2), replica.OrderUnknown)
}
