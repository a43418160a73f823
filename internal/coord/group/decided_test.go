package group

import (
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

// A cut gets the offsets that its transactions have committed, whatever was committed since.
func TestOffsetsWithin(t *testing.T) {
	s := newScript(t)
	producer := kafka.Producer{ID: 1}
	plain := func(offset kafka.Offset) {
		s.m.putOffset("g", "t", committed{offset: offset, commitTime: s.Now.UnixMilli(), place: s.m.txns.next()})
	}
	transact := func(offset kafka.Offset) { // the offset is also the place of the decision
		s.m.keepPending(producer, "g", "t", committed{offset: offset, commitTime: 5, place: s.m.txns.next()})
		s.Do(func(tx *coordinator.Tx) {
			end := record.EndTransaction{Type: record.ControlCommit, Decision: record.Decision{Cluster: 1, Offset: offset}}
			if err := s.m.EndTransaction(tx, producer, end, false); err != nil {
				t.Fatal(err)
			}
		})
	}
	const refused = -1
	want := func(before, offset kafka.Offset) OffsetView {
		t.Helper()
		groups, err := s.m.OffsetsWithin(record.Decisions{{Cluster: 1, Offset: before}})
		got := OffsetView{Offset: refused}
		if err == nil {
			got = groups[0].Offsets[0]
		}
		if got.Offset != offset {
			t.Errorf("with the transactions before %d, the offset is %d, want %d", before, got.Offset, offset)
		}
		return got
	}
	plain(3)
	transact(10)
	transact(20)
	if a, b, c := want(10, 3), want(11, 10), want(21, 20); !a.Committed.Before(b.Committed) || !b.Committed.Before(c.Committed) {
		t.Errorf("the times of the commits are %v, %v and %v", a.Committed, b.Committed, c.Committed)
	}
	s.Now = s.Now.Add(versionsKept + time.Second)
	transact(30)
	want(11, refused)
	want(21, 20)
	if v, _ := s.m.View("g", s.Now); v.Offsets[0].Decision.Offset != 30 || v.Offsets[0].Before.Offset != 3 {
		t.Errorf("the view has %+v", v.Offsets)
	}
	plain(4)
	want(31, 4)
}
