package bounds

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
)

// Transactions are open transactions. The leader of a partition knows their first offsets, and
// their coordinators know their names.
type Transactions struct {
	Oldest []Oldest `json:"oldest"`
	Named  []Named  `json:"named"`
}

// Oldest is the oldest open transaction of a partition, at which read_committed consumers stop.
type Oldest struct {
	Partition int              `json:"partition"` // index of the partition in the request
	First     kafka.Offset     `json:"first"`
	Producer  kafka.ProducerID `json:"producer"`
}

// Named describes an open transaction with its transactional ID, which only its coordinator knows.
type Named struct {
	Producer kafka.ProducerID `json:"producer"`
	ID       string           `json:"id"`
	Started  int64            `json:"started"` // milliseconds since 1970
	Timeout  int32            `json:"timeout"` // milliseconds
}

// OpenTransactions asks all nodes for the open transactions in partitions. The result lacks the
// information of nodes that do not respond.
func (f *Finder) OpenTransactions(ctx context.Context, ids []kafka.TopicPartition) Transactions {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	all := f.openHere(ctx, ids)
	var mu sync.Mutex
	var calls contain.Group
	for b := range f.o.Image().Brokers() {
		if b.ID == f.o.Node || b.Fenced || f.o.Peers == nil {
			continue
		}
		calls.Go(func() {
			there, err := transactionsRPC.Call(ctx, f.o.Peers, b.ID, ids)
			if err != nil { // the node is down, or runs an older release
				return
			}
			mu.Lock()
			defer mu.Unlock()
			all.Oldest, all.Named = append(all.Oldest, there.Oldest...), append(all.Named, there.Named...)
		})
	}
	calls.Wait()
	all.Oldest = slices.DeleteFunc(all.Oldest, func(o Oldest) bool { return o.Partition < 0 || o.Partition >= len(ids) })
	slices.SortFunc(all.Oldest, func(a, b Oldest) int { return cmp.Compare(a.Partition, b.Partition) })
	return all
}

func (f *Finder) openHere(ctx context.Context, ids []kafka.TopicPartition) Transactions {
	here := Transactions{Named: f.o.Coordinated(ctx, ids)}
	for i, id := range ids {
		r, err := f.o.Replica(id)
		if err != nil {
			continue
		}
		producers, err := r.Producers()
		if err != nil { // this node does not lead the partition
			continue
		}
		oldest := Oldest{Partition: i, First: kafka.NoOffset}
		for _, p := range producers {
			if p.TransactionStart != kafka.NoOffset && (oldest.First == kafka.NoOffset || p.TransactionStart < oldest.First) {
				oldest.First, oldest.Producer = p.TransactionStart, p.ID
			}
		}
		if oldest.First != kafka.NoOffset {
			here.Oldest = append(here.Oldest, oldest)
		}
	}
	return here
}

// ServeTransactions registers the handler that answers other nodes' queries for open transactions.
// Options.Coordinated must work from then on.
func (f *Finder) ServeTransactions() {
	if f.o.Peers == nil {
		return
	}
	serve := func(ctx context.Context, _ peer.Identity, ids []kafka.TopicPartition) (*Transactions, error) {
		return new(f.openHere(ctx, ids)), nil
	}
	transactionsRPC.Handle(f.o.Peers, serve)
}
