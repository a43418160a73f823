package standby

import (
	"cmp"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/txn"
)

// Below metadata.CutLevel, a marker does not name its transaction. It has a producer, an epoch and
// a time, and the packs have the states of transactions with their partitions and times.
//
// With KIP-890, the epoch identifies the transaction. Other producers keep their epoch, but their
// transactions follow one another: all markers of one are written before the next one begins. So
// their markers are divided at a time, which is put between two transactions, as far from both as
// possible. If one was complete at 10.0 s, and the next one, which is not published everywhere, was
// committed at 10.4 s, the markers up to 10.2 s commit. That is right unless the clocks differ by
// 0.2 s, which the bucket cannot tell. The result of a promotion says so.

// decision is a committed transaction without a name.
type decision struct {
	at      int64   // when it was committed, in milliseconds since 1970
	done    int64   // when all markers were written; 0 if that is not known
	places  []place // the partitions that it wrote to
	alone   bool    // no other transaction has its producer epoch (KIP-890)
	settled bool    // everything that it wrote is published
}

func (d *decisions) addUnnamed(v *kmsg.TxnMetadataValue) {
	producer := kafka.Producer{ID: kafka.ProducerID(v.ProducerID), Epoch: kafka.ProducerEpoch(v.ProducerEpoch)}
	list, at := d.unnamed[producer], v.LastUpdateTimestamp
	one := &decision{at: at, alone: txn.Version(v.ClientTransactionVersion) >= txn.V2}
	i, found := slices.BinarySearchFunc(list, at, func(x *decision, at int64) int { return cmp.Compare(x.at, at) })
	if txn.Status(v.State) == txn.CompleteCommit {
		if found {
			i++
		}
		if i > 0 && (list[i-1].done == 0 || list[i-1].done == at) {
			list[i-1].done = at
			return
		}
		one.done = at
	} else if found {
		return
	}
	for _, t := range v.Topics {
		for _, p := range t.Partitions {
			one.places = append(one.places, place{t.Topic, p})
		}
	}
	d.unnamed[producer] = slices.Insert(list, i, one)
}

// settle marks the unnamed transactions that are fully published, and forgets those that no future
// marker can refer to.
func (d *decisions) settle(img *metadata.Image) {
	for producer, list := range d.unnamed {
		last := -1 // all transactions up to this one are settled
		for i, x := range list {
			if x.settled || d.beforeCuts(x.at) || x.done != 0 && x.done <= d.least || last == i-1 && d.publishedIn(img, x) {
				last = i
			}
		}
		if last < 0 {
			continue
		}
		x := list[last]
		x.settled, d.unnamed[producer] = true, list[last:]
		if last == len(list)-1 && (x.done != 0 && x.done+clocksMax.Milliseconds() <= d.least || x.at+overdueAfter.Milliseconds() <= d.least) {
			delete(d.unnamed, producer)
		}
	}
}

// publishedIn reports whether all partitions of a transaction are published far enough: up to its
// markers, or only up to its commit if the producer epoch identifies it (KIP-890).
func (d *decisions) publishedIn(img *metadata.Image, x *decision) bool {
	needed := x.done
	if x.alone {
		needed = x.at
	} else if d.stated < needed { // the next transaction may follow at once
		return false
	}
	return needed != 0 && len(x.places) > 0 && !slices.ContainsFunc(x.places, func(at place) bool {
		topic := img.Topic(at.topic)
		return topic == nil && at.topic != kafka.OffsetsTopic || topic != nil && (topic.Tiered() || img.Copies(topic)) && d.until[topic.TopicPartition(at.partition)] < needed
	})
}

// limit returns the latest timestamp that a producer's unnamed commit marker may have to be
// appended.
func (d *decisions) limit(producer kafka.Producer) int64 {
	list, margin := d.unnamed[producer], clocksMax.Milliseconds()
	next := slices.IndexFunc(list, func(x *decision) bool { return !x.settled })
	switch {
	case len(list) == 0:
		return d.least
	case len(list) == 1 && list[0].alone && next < 0:
		return math.MaxInt64
	case len(list) == 1 && list[0].alone:
		return math.MinInt64
	case next == 0:
		return min(d.least, list[0].at-margin)
	}
	// The packs may lack the next transaction. If so, it was committed after the newest published
	// states.
	before, after := list[len(list)-1], max(d.stated, d.overdue())+margin
	if next > 0 {
		before, after = list[next-1], list[next].at
	}
	done := max(before.at, before.done)
	return max(done, (done+after)/2, after-margin)
}

// settledUntil returns the time before which all unnamed transactions are settled.
func (d *decisions) settledUntil() int64 {
	millis := d.least
	for _, list := range d.unnamed {
		if i := slices.IndexFunc(list, func(x *decision) bool { return !x.settled }); i >= 0 {
			millis = min(millis, list[i].at)
		}
	}
	return millis
}

// force marks a marker's transaction as settled, along with its producer's earlier ones.
func (d *decisions) force(m marker) {
	list := d.unnamed[m.producer]
	i := 0
	for i+1 < len(list) && list[i+1].at <= m.millis {
		i++
	}
	if len(list) == 0 {
		list = []*decision{{at: m.millis}}
	}
	list[i].settled, list[i].done = true, max(list[i].done, m.millis)
	d.unnamed[m.producer] = list[i:]
}

// ended returns the outcome of the transaction that is open in a partition; known is false if the
// states in the packs do not show it. With KIP-890, its marker has the producer's next epoch. A
// transaction of an older client is settled only once all its markers are published, so one that is
// still open is aborted.
func (d *decisions) ended(producer kafka.Producer, at place) (commit, known bool) {
	list := d.unnamed[kafka.Producer{ID: producer.ID, Epoch: producer.Epoch + 1}]
	if len(list) == 0 {
		return false, false
	}
	x := list[0]
	return x.alone && x.settled && (len(x.places) == 0 || slices.Contains(x.places, at)), true
}
