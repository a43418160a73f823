package bounds

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"

	"chronik/internal/base/kafka"
)

// Transactions are open transactions. The leader of a partition knows their first offsets, and
// their coordinators know their names.
type Transactions struct {
	Oldest []Oldest `json:"oldest"`
	Named  []Named  `json:"named"`
}

// Oldest is the oldest open transaction of a partition, at which read_committed consumers stop.
type Oldest struct {
	Partition int              `json:"partition"` // position in the request
	First     kafka.Offset     `json:"first"`
	Producer  kafka.ProducerID `json:"producer"`
}

// Named is an open transaction as its coordinator knows it.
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
	all, request := f.openHere(ctx, ids), encodeRequest(ids)
	var mu sync.Mutex
	var calls sync.WaitGroup
	for b := range f.o.Image().Brokers() {
		if b.ID == f.o.Node || b.Fenced || f.o.CallTransactions == nil {
			continue
		}
		calls.Go(func() {
			var there Transactions
			response, err := f.o.CallTransactions(ctx, b.ID, request)
			// The call fails if the node is down or runs an older release.
			if err != nil || json.Unmarshal(response, &there) != nil {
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
		if err != nil { // another node leads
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

// HandleTransactions responds to another node's call of OpenTransactions.
func (f *Finder) HandleTransactions(ctx context.Context, request []byte) ([]byte, error) {
	if len(request)%requestSize != 0 {
		return nil, kafka.ErrInvalidRequest.With("a request for open transactions has %d bytes", len(request))
	}
	var ids []kafka.TopicPartition
	for one := range slices.Chunk(request, requestSize) {
		ids = append(ids, partitionOf(one))
	}
	return json.Marshal(f.openHere(ctx, ids))
}
