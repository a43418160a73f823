package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cluster/erasure"
)

// search returns what a search of all topics adds to an erasure. Its receipt then also stands for
// the records that were deleted or compacted away before it.
func (f *forgetting) search() *forgotten {
	r := new(forgotten)
	r.erase.State = map[string]string{}
	for _, l := range f.topics {
		r.erase.Searched = append(r.erase.Searched, f.newest().Topic(l.name).ID)
		if l.compacted {
			f.noteCompacted(r, l)
		} else {
			f.deleteHead(r, l)
		}
	}
	return r
}

// readAll returns the records of a topic, aborted ones included.
func (f *forgetting) readAll(l *ledger) []*kgo.Record {
	start := kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{l.name: {0: kgo.NewOffset().At(l.start)}})
	return slices.Concat(f.readFrom(start, l.name, 1, kgo.ReadUncommitted())...)
}

// deleteHead deletes whole batches, and leaves some records to erase.
func (f *forgetting) deleteHead(r *forgotten, l *ledger) {
	f.write(l, 1)
	before, below := l.writes(), l.end()
	f.write(l, 8)
	l.expire(below)
	if !f.command(fmt.Sprintf("delete %s below %d", l.name, below), func(ctx context.Context, admin *kadm.Client) error {
		results, err := admin.DeleteRecords(ctx, kadm.Offsets{l.name: {0: {Topic: l.name, At: below}}})
		return errors.Join(err, results.Error())
	}) {
		return
	}
	l.start = below
	for _, w := range before {
		if w.outcome == committed && w.offset < below {
			r.texts = append(r.texts, w.id)
		}
	}
}

// noteCompacted adds the values that the leader no longer has.
func (f *forgetting) noteCompacted(r *forgotten, l *ledger) {
	before := l.writes()
	f.write(l, 1)
	left := f.readAll(l)
	for _, w := range before {
		stays := slices.ContainsFunc(left, func(record *kgo.Record) bool { return record.Offset == w.offset })
		if w.outcome == committed && !stays {
			r.texts = append(r.texts, w.id)
		}
	}
	c := erasure.Compacted{Partition: f.newest().Topic(l.name).TopicPartition(0)}
	for _, n := range f.nodes { // any of them may have led during the read
		if inc := n.running(); inc != nil {
			if disk := inc.broker.Parts().Store.Partition(c.Partition); disk != nil {
				if log, err := disk.Log(); err == nil {
					c.Below = max(c.Below, log.EverCompactedBelow())
				}
			}
		}
	}
	c.AddTo(r.erase.State)
}
