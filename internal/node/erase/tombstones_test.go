package erase

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/store"
)

// racingLog is a leader's log with one record in each batch. Before each append, a producer gets in
// its next record.
type racingLog struct {
	batches []record.Batch
	racing  []string // as KEY=VALUE; a key alone is a tombstone, and the value txn is transactional
	waited  kafka.Offset
}

func (l *racingLog) end() kafka.Offset { return kafka.Offset(len(l.batches)) }

func (l *racingLog) add(b record.Batch) {
	b.SetBaseOffset(l.end())
	l.batches = append(l.batches, b)
}

func (l *racingLog) Snapshot(kafka.LeaderEpoch) (replica.Snapshot, error) {
	return replica.Snapshot{LogEnd: l.end()}, nil
}

func (l *racingLog) Fetch(r replica.FetchRequest) (res replica.FetchResult, _ error) {
	res.LogEnd, res.Next, res.Records = l.end(), r.From+1, replica.CopiedRecords(l.batches[r.From])
	return res, nil
}

func (l *racingLog) Append(r replica.AppendRequest) (replica.Appended, error) {
	if len(l.racing) > 0 {
		b := record.NewBuilder()
		if key, value, found := strings.Cut(l.racing[0], "="); found {
			b.Transactional = value == "txn"
			b.Add(0, []byte(key), []byte(value))
		} else {
			b.Add(0, []byte(key), nil)
		}
		l.add(b.Build())
		l.racing = l.racing[1:]
	}
	if r.IfEnd != nil && *r.IfEnd != l.end() {
		return replica.Appended{}, store.ErrEndMoved
	}
	l.add(r.Batches)
	return replica.Appended{EndOffset: l.end()}, nil
}

func (l *racingLog) Wait(_ context.Context, _ replica.Acks, a replica.Appended, _ time.Time) error {
	l.waited = a.EndOffset
	return nil
}

func (l *racingLog) records() (all []string) {
	for _, b := range l.batches {
		for r := range new(record.Codecs).Records(b, 0) {
			all = append(all, strings.TrimSuffix(fmt.Sprintf("%s=%s", r.Key, r.Value), "="))
		}
	}
	return all
}

func TestTombstonesSpareNewerValues(t *testing.T) {
	for _, c := range []struct {
		racing, log string
		want        written
		err         error
	}{
		{"", "a b", written{Written: 2}, nil},
		{"x=1 y=2", "x=1 y=2 a b", written{Written: 2}, nil},
		{"x=1 a=new", "x=1 a=new b", written{Written: 1, Superseded: 1}, nil},
		{"b=new a=new", "b=new a=new", written{Superseded: 2}, nil},
		{"a", "a b", written{Written: 2}, nil}, // by an attempt whose response was lost
		{"x=txn a=txn", "x=txn a=txn", written{}, errChanged},
	} {
		l := &racingLog{racing: strings.Fields(c.racing)}
		w := &writer{log: l, codecs: new(record.Codecs)}
		err := w.run(t.Context(), &tombstones{All: []tombstone{{Key: []byte("a")}, {Key: []byte("b")}}})
		if !errors.Is(err, c.err) || w.written != c.want || !slices.Equal(l.records(), strings.Fields(c.log)) {
			t.Errorf("against %q: %+v, the log %q, and %v", c.racing, w.written, l.records(), err)
		}
		if err == nil && l.waited != l.end() {
			t.Errorf("against %q: waited for offset %d of %d", c.racing, l.waited, l.end())
		}
	}
}
