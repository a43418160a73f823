package txn

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/service"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/testing/testkit"
)

// fixedStore has an image that does not change.
type fixedStore struct {
	metadata.Store
	image *metadata.Image
}

func (s fixedStore) Image() *metadata.Image { return s.image }

// storeWith returns a store with a topic of two partitions, which broker 1 leads.
func storeWith(topic string) metadata.Store {
	id := kafka.NewTopicID()
	m := &pb.TopicCreated{Name: topic, Id: id[:]}
	for i := range int32(2) {
		p := &metadata.Partition{Index: i, Replicas: []kafka.BrokerID{1}, ISR: []kafka.BrokerID{1}, Leader: 1}
		m.Partitions = append(m.Partitions, metadata.PartitionMessage(p))
	}
	image, _ := metadata.Empty().Apply(1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_TopicCreated{TopicCreated: m}}}})
	return fixedStore{image: image}
}

// TestMarkersDoNotWaitForAStuckPartition: the markers of a request are answered soon after they are
// committed, although another partition of the request commits nothing.
func TestMarkersDoNotWaitForAStuckPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &Writer{Store: storeWith(kafka.OffsetsTopic), Clock: clock.System{},
			Offsets: func(partition int32, _ kafka.Producer, _ record.EndTransaction, _ bool) func(context.Context) error {
				return func(ctx context.Context) error {
					if partition == 1 {
						return nil
					}
					<-ctx.Done()
					return ctx.Err()
				}
			}}
		for _, c := range []struct {
			partitions []int32
			least      time.Duration
			most       time.Duration
		}{{[]int32{0, 1}, 0, writeWait / 2}, {[]int32{0}, writeWait, 2 * writeWait}, {[]int32{1}, 0, 0}} {
			m := Markers{Producer: kafka.Producer{ID: 7}, Topics: []Topic{{kafka.OffsetsTopic, c.partitions}}}
			began := time.Now()
			resp := w.Write(t.Context(), &kmsg.WriteTxnMarkersRequest{Version: markersVersion, Markers: []kmsg.WriteTxnMarkersRequestMarker{m.message()}})
			if took := time.Since(began); took < c.least || took > c.most {
				t.Errorf("partitions %v: answered after %v", c.partitions, took)
			}
			for _, p := range resp.Markers[0].Topics[0].Partitions {
				want := int16(0)
				if p.Partition == 0 {
					want = kafka.ErrRequestTimedOut.Code
				}
				if p.ErrorCode != want {
					t.Errorf("partition %d: error code %d, want %d", p.Partition, p.ErrorCode, want)
				}
			}
		}
	})
}

// TestRepeatedMarkersDoNotDelayOthers: markers that are sent again and again to a partition without
// enough replicas do not use up the requests to its leader.
func TestRepeatedMarkersDoNotDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		marked := make(chan string, 1)
		s := &sender{node: 1, store: storeWith(kafka.TransactionStateTopic), clock: clock.System{}, logger: slog.New(slog.DiscardHandler), running: new(service.Group),
			marked: func(m *Markers, _ []Topic) { marked <- m.ID },
			write: func(ctx context.Context, _ kafka.BrokerID, req *kmsg.WriteTxnMarkersRequest) (*kmsg.WriteTxnMarkersResponse, error) {
				if req.Markers[0].ProducerID == 1 {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				row := kmsg.WriteTxnMarkersResponseMarkerTopic{Topic: "orders", Partitions: []kmsg.WriteTxnMarkersResponseMarkerTopicPartition{{}}}
				return &kmsg.WriteTxnMarkersResponse{Markers: []kmsg.WriteTxnMarkersResponseMarker{{Topics: []kmsg.WriteTxnMarkersResponseMarkerTopic{row}}}}, nil
			}}
		s.mu.to = map[lane]*destination{}
		testkit.Run(t, s.running.Run)
		for range requestsMax {
			s.queue(1, &delivery{Markers: Markers{ID: "stuck", Producer: kafka.Producer{ID: 1}}, tries: 1})
			synctest.Wait()
		}
		s.queue(1, &delivery{Markers: Markers{ID: "other", Producer: kafka.Producer{ID: 2}}})
		synctest.Wait()
		select {
		case id := <-marked:
			if id != "other" {
				t.Errorf("marked %s", id)
			}
		default:
			t.Error("a marker waits for others that are sent again")
		}
	})
}

// Markers that wait for a request are dropped with their machine.
func TestAbandonedMarkersAreNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int32
		s := &sender{node: 1, store: storeWith(kafka.TransactionStateTopic), clock: clock.System{}, logger: slog.New(slog.DiscardHandler), running: new(service.Group),
			write: func(ctx context.Context, _ kafka.BrokerID, _ *kmsg.WriteTxnMarkersRequest) (*kmsg.WriteTxnMarkersResponse, error) {
				requests.Add(1)
				<-ctx.Done()
				return nil, ctx.Err()
			}}
		s.mu.to = map[lane]*destination{}
		testkit.Run(t, s.running.Run)
		m := &Machine{}
		for range requestsMax + 1 {
			s.queue(1, &delivery{Markers: Markers{from: m}})
			synctest.Wait()
		}
		m.Unloaded(kafka.ErrNotCoordinator)
		if time.Sleep(3 * writeTimeout); requests.Load() != requestsMax {
			t.Errorf("%d requests, want the %d that were in flight", requests.Load(), requestsMax)
		}
	})
}
