package log

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"testing"

	"chronik/internal/testing/vfstest"
)

// newMergedHistory writes a log whose compactions merge all records into the first segment. The
// earlier copies of that segment have the key "deleted", which a later tombstone has removed.
func newMergedHistory(t *testing.T, intervalBytes int64) *history {
	h := &history{name: fmt.Sprint("interval=", intervalBytes)}
	h.o = options(vfstest.NewMem(0), Config{IndexIntervalBytes: intervalBytes, Gaps: GapsExpected})
	h.o.ListsSegments = func() bool { return true }
	l := openFresh(t, h.o)
	for i, r := range []kv{{"deleted", "value"}, {"a", "value"}, {"deleted", ""}, {"b", "value"}} {
		mustAppend(t, l, keyed(1, kv{fmt.Sprint("kept ", i), "value"}), 0)
		mustAppend(t, l, keyed(1, r), 0)
		_, err := l.Sync()
		if err := errors.Join(err, l.Roll()); err != nil {
			t.Fatal(err)
		}
		mustAppend(t, l, keyed(1, kv{fmt.Sprint("next ", i), "value"}), 0)
		o := cleanAll(l, int64(i)*2000)
		h.earlier = append(h.earlier, readDirectory(t, h.o))
		mustClean(t, l, o)
	}
	h.endWith(t, l)
	return h
}

// TestOlderSegmentWithAnotherFault puts back a segment from before a compaction, and also loses the
// list of segments, or puts back any file other than the segment's index. The copy does not pass
// for a segment that has lost its end, so the repair brings no deleted key back.
func TestOlderSegmentWithAnotherFault(t *testing.T) {
	for _, h := range []*history{newMergedHistory(t, 1), newMergedHistory(t, 4096)} {
		other := openFresh(t, h.with(t))
		seconds := []fault{{"deleted", listName, nil}}
		for _, d := range h.earlier {
			for _, name := range slices.Sorted(maps.Keys(d)) {
				if name != fileName(0, indexSuffix) && !bytes.Equal(d[name], h.files[name]) {
					seconds = append(seconds, fault{"older", name, d[name]})
				}
			}
		}
		for _, d := range h.earlier {
			for _, second := range seconds {
				first := fault{"older", SegmentName(0), d[SegmentName(0)]}
				what := fmt.Sprintf("%s, segment of %d bytes, %s %s of %d bytes",
					h.name, len(first.content), second.what, second.file, len(second.content))
				t.Run(what, func(t *testing.T) { h.checkRepair(t, h.with(t, second, first), other) })
			}
		}
	}
}

// TestOlderSegmentKeepsTheNewerIndex: the index still exposes the copy if the node has crashed
// before it wrote the list of segments.
func TestOlderSegmentKeepsTheNewerIndex(t *testing.T) {
	h := newMergedHistory(t, 4096)
	older := fault{"older", SegmentName(0), h.earlier[0][SegmentName(0)]}
	activeIndex := fault{file: fileName(h.o.Checkpoint.Segment, indexSuffix)} // so that rebuilt indexes are written
	o := h.with(t, older, activeIndex, fault{file: listName})
	h.check(t, o, "first start")
	if err := o.FS.Remove(path.Join(o.Dir, listName)); err != nil {
		t.Fatal(err)
	}
	h.checkRepair(t, o, openFresh(t, h.with(t)))
}

// checkRepair checks a damaged log before and after its repair from another replica.
func (h *history) checkRepair(t *testing.T, o Options, other *Log) {
	if !h.check(t, o, "before the repair") {
		t.Fatal("no damage is found")
	}
	l := openFresh(t, o)
	var err error
	for err == nil && len(l.Damaged()) > 0 {
		err = replaceFrom(l, other)
	}
	_, synced := l.Sync()
	if err := errors.Join(err, synced, l.Close()); err != nil || h.check(t, o, "after the repair") {
		t.Errorf("not repaired: %v", err)
	}
}

// TestCutCompactedSegmentKeepsItsStart: a segment that ends inside a batch is no old copy. The
// batches before that are served, also after the next start.
func TestCutCompactedSegmentKeepsItsStart(t *testing.T) {
	for _, h := range []*history{newMergedHistory(t, 1), newMergedHistory(t, 4096)} {
		whole := h.files[SegmentName(0)]
		cut := fault{"cut", SegmentName(0), whole[:len(whole)-1]}
		for _, o := range []Options{h.with(t, cut), h.with(t, cut, fault{file: listName})} {
			for start := range 2 {
				l := openFresh(t, o)
				if d := l.Damaged(); len(d) != 1 || d[0].End != h.o.Checkpoint.Segment || d[0].First != d[0].End-1 {
					t.Errorf("%s, start %d: damage %+v, want only the last batch", h.name, start, d)
				}
				_, err := l.Sync()
				if err := errors.Join(err, l.Close()); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
}
