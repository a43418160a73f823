package standby

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/txn"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/format"
)

// The partitions of a transaction are published by different leaders, at different times. A
// promotion must still leave each transaction committed in all of its partitions or in none. So a
// standby appends a commit marker only once the whole transaction is published.
//
// Suppose that a transaction wrote to partitions A and B, and only A's pack has arrived. The
// standby appends A's records up to the marker, and A's log waits there. If B's pack arrives, the
// marker follows. If the standby is promoted first, it appends an abort marker at that offset
// instead. Had it appended the commit, consumers would see half of the transaction.
//
// From metadata.CutLevel on, a marker "names" its transaction with a record.Decision, and the
// newest cut says whether that transaction is fully published. Unnamed markers are matched by time
// to the transaction states in the packs (unnamed.go).

// decisions tracks which of the followed cluster's committed transactions are fully published.
type decisions struct {
	cluster uint64      // the record.ClusterSum of the cluster that wrote the packs
	cut     *backup.Cut // nil if there is none
	named   bool        // a marker or state with a record.Decision was seen
	// last has the last named transaction of each coordinator in each topic.
	last map[place]record.Decision
	// loaded is like last, for the markers that this node has loaded from copies.
	loaded map[place]record.Decision
	idle   bool // the packs have no states of transactions beyond the cut

	states  bool                           // the packs have the states of transactions
	log     kafka.TopicID                  // the topic with the states of transactions; zero if the other cluster does not publish it
	read    map[string]bool                // packs, by key
	claims  claims                         // of packs
	until   map[kafka.TopicPartition]int64 // records committed before this time are published, in milliseconds since 1970
	newest  int64                          // the time of the newest pack
	least   int64                          // the minimum of until, but at least overdue()
	stated  int64                          // the minimum of until for the states of transactions
	unnamed map[kafka.Producer][]*decision // by the producer of their markers, in the order of their times
	codecs  record.Codecs
}

type place struct {
	topic     string
	partition int32
}

const (
	// clocksMax is the assumed maximum clock skew between the followed cluster's nodes. Only
	// reported times and unnamed transactions depend on it.
	clocksMax = time.Second
	// decisionsBefore is how much history before the newest pack a starting node reads to learn
	// transaction states. Earlier transactions are complete by now, unless a partition is not being
	// published.
	decisionsBefore = 2 * time.Minute
	// overdueAfter is how long unnamed transactions wait for a partition that is not published.
	// Packs with their states exist for at least that long.
	overdueAfter = packsStay
)

func newDecisions() *decisions {
	return &decisions{last: map[place]record.Decision{}, loaded: map[place]record.Decision{}, read: map[string]bool{}, claims: claims{},
		until: map[kafka.TopicPartition]int64{}, unnamed: map[kafka.Producer][]*decision{}}
}

// marker is a marker that commits a transaction.
type marker struct {
	producer kafka.Producer
	decision record.Decision
	millis   int64
}

// markerIn returns the commit marker in a batch; ok is false for all other batches.
func markerIn(codecs *record.Codecs, b record.Batch) (m marker, ok bool, err error) {
	if !b.Control() || !b.HasProducerID() {
		return m, false, nil
	}
	end, millis, ok, err := codecs.ReadEndTransaction(b)
	return marker{kafka.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()}, end.Decision, millis}, ok && end.Type == record.ControlCommit, err
}

// commits reports whether a commit marker may be appended, because its transaction is fully
// published.
func (d *decisions) commits(m marker) bool {
	switch {
	case m.decision.IsZero():
		return !d.states || d.beforeCuts(m.millis) || m.millis <= d.limit(m.producer)
	case m.decision.Cluster != d.cluster: // from before the followed cluster's own promotion, which decided it
		return true
	}
	d.named = true
	return d.cut.Has(m.decision)
}

// beforeCuts reports whether an unnamed transaction with this time precedes the current cut. It is
// then fully published, because a cut waits for all earlier commits.
func (d *decisions) beforeCuts(millis int64) bool {
	return d.cut != nil && millis <= d.cut.Began+clocksMax.Milliseconds()
}

// published notes which partitions are published, and the time of the newest pack.
func (d *decisions) published(leaders map[kafka.TopicPartition]format.PackEnd, newest int64) {
	d.until, d.newest, d.states, d.idle = make(map[kafka.TopicPartition]int64, len(leaders)), newest, false, d.cut != nil
	for id := range leaders {
		d.until[id] = 0
		d.states = d.states || id.Topic == d.log
	}
	if d.cut != nil {
		for _, end := range d.cut.Decided {
			e, ok := leaders[kafka.TopicPartition{Topic: d.log, Partition: end.Partition}]
			d.idle = d.idle && ok && e.HighWatermark == end.Offset
		}
	}
	maps.DeleteFunc(d.claims, func(id kafka.TopicPartition, _ []claim) bool { _, ok := d.until[id]; return !ok })
	d.sum()
}

func (d *decisions) overdue() int64 { return d.newest - overdueAfter.Milliseconds() }

func (d *decisions) sum() {
	d.least, d.stated = d.newest, d.newest
	for id := range d.until {
		d.until[id] = d.claims.until(id)
		if d.least = min(d.least, d.until[id]); id.Topic == d.log {
			d.stated = min(d.stated, d.until[id])
		}
	}
	d.least = max(d.least, d.overdue())
}

// complete returns the time up to which this cluster has all records and transactions, given that
// it has applied a pack written at the time written; 0 if there is no such time.
func (d *decisions) complete(written int64) int64 {
	if d.states {
		written = min(written, d.stated, d.settledUntil())
	}
	switch {
	case d.cut != nil && !d.idle:
		return min(written, d.cut.Began-clocksMax.Milliseconds())
	case d.cut == nil && d.named:
		return 0
	}
	return written
}

// learn reads the states of transactions in packs that were not read before.
func (d *decisions) learn(ctx context.Context, r *reader, img *metadata.Image) error {
	if !d.states {
		return nil
	}
	from := d.newest - decisionsBefore.Milliseconds()
	if d.least < from { // a partition holds up the others: later transactions may have written to it
		from = d.overdue() - clocksMax.Milliseconds()
	}
	for _, o := range r.objects {
		if d.read[o.Key] || o.Time < from {
			continue
		}
		if err := d.learnPack(ctx, r, o); err != nil {
			return err
		}
		d.read[o.Key] = true
	}
	d.sum()
	if len(d.read) > 2*len(r.objects)+100 {
		listed := map[string]bool{}
		for _, o := range r.objects {
			listed[o.Key] = d.read[o.Key]
		}
		d.read = listed
	}
	d.settle(img)
	return nil
}

func (d *decisions) learnPack(ctx context.Context, r *reader, o format.PackObject) error {
	pack, err := r.openOrEmpty(ctx, o)
	if err != nil {
		return err
	}
	d.claims.add(pack)
	for i := range pack.Entries {
		e := &pack.Entries[i]
		if e.Partition.Topic != d.log {
			continue
		}
		b, err := r.read(ctx, o, e)
		if err != nil {
			return err
		}
		for batch, rest, _ := record.Next(b); batch != nil; batch, rest, _ = record.Next(rest) {
			if batch.Control() {
				continue
			}
			for rec, err := range d.codecs.Records(batch, 0) {
				if err != nil {
					return fmt.Errorf("%s: states of transactions at offset %d: %w", o.Key, batch.BaseOffset(), err)
				}
				d.add(rec.Key, rec.Value)
			}
		}
	}
	return nil
}

// add notes a state of a transaction. States can be repeated, and come in any order.
func (d *decisions) add(key, value []byte) {
	v := kmsg.NewTxnMetadataValue()
	if len(key) < 2 || binary.BigEndian.Uint16(key) != 0 || value == nil || v.ReadFrom(value) != nil {
		return
	}
	if status := txn.Status(v.State); status != txn.PrepareCommit && status != txn.CompleteCommit {
		return
	}
	name := txn.DecisionIn(&v.UnknownTags)
	if name.IsZero() {
		d.addUnnamed(&v)
		return
	}
	d.named = true
	for _, t := range v.Topics {
		if at := (place{t.Topic, name.Partition}); !name.Before(d.last[at]) {
			d.last[at] = name
		}
	}
}

// abortedTopics returns the topics with committed transactions that are not published completely,
// as far as the packs have their states.
func (d *decisions) abortedTopics() (topics []string) {
	for at, name := range d.last {
		if !d.cut.Has(name) {
			topics = append(topics, at.topic)
		}
	}
	for _, list := range d.unnamed {
		for _, x := range list {
			for _, at := range x.places {
				if !x.settled {
					topics = append(topics, at.topic)
				}
			}
		}
	}
	return slices.DeleteFunc(topics, func(name string) bool { return name == kafka.OffsetsTopic })
}
