package txn

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/testing/coordtest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestLastEpochWithoutProducerID: the transaction in a producer's last epoch ends, by its client or
// by its timeout, although no client has made its new coordinator reserve producer IDs.
func TestLastEpochWithoutProducerID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, timeout := range []time.Duration{time.Hour, time.Millisecond} {
			store, err := controller.Open(controller.Options{FS: vfstest.NewMem(1 << 30), Dir: "/metadata", NodeID: 1, Directory: [16]byte{1}})
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = store.Close() }()
			defer testkit.Run(t, store.Run)()
			if _, err := store.RegisterBroker(t.Context(), metadata.RegisterBroker{ID: 1, Incarnation: [16]byte{1}, Directory: [16]byte{1}}); err != nil {
				t.Fatal(err)
			}
			logs := &coordtest.Logs{}
			start := func() (*Service, func()) {
				s := NewService(Options{NodeID: 1, Store: store, Open: logs.Open, Config: config.NewLive(config.Default()), Clock: clock.System{},
					Logger: slog.New(slog.DiscardHandler), IDs: &ProducerIDs{Allocate: store.AllocateProducerIDs}})
				stop := testkit.Run(t, s.Run)
				if id, err := s.Coordinator(testkit.Context(t, time.Minute), "p"); id != 1 || err != nil {
					t.Fatalf("coordinator %d, %v", id, err)
				}
				return s, stop
			}
			_, stop := start()
			stop() // has created the topic

			topic := store.Image().Topic(kafka.TransactionStateTopic)
			log, err := logs.Open(t.Context(), topic.TopicPartition(coordinator.PartitionFor("p", topic.Partitions.Len())), 0)
			if err != nil {
				t.Fatal(err)
			}
			open := newTransaction("p", 7)
			open.producer.Epoch, open.status, open.version, open.timeout = epochLast, Ongoing, V2, int32(timeout.Milliseconds())
			open.started = time.Now().UnixMilli()
			open.topics = []Topic{{"deleted", []int32{0}}}
			b, rec := record.NewBuilder(), open.record()
			b.Add(open.started, rec.Key, rec.Value)
			if _, err := log.Append(b.Build()); err != nil {
				t.Fatal(err)
			}

			s, stop := start()
			defer stop()
			testkit.Eventually(t, "the end of the transaction", func() bool {
				if timeout == time.Hour {
					_, err := s.End(&End{ID: "p", Producer: open.producer, Commit: true, Version: V2}).Wait(t.Context())
					if errors.Is(err, kafka.ErrCoordinatorLoadInProgress) {
						return false
					} else if err != nil {
						t.Fatal(err)
					}
				}
				d, err := s.Describe("p").Wait(t.Context())
				return err == nil && (d.Status == CompleteCommit || d.Status == CompleteAbort)
			})
		}
	})
}
