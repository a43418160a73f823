package log

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// directory has the content of files by name.
type directory map[string][]byte

func readDirectory(t *testing.T, o Options) directory {
	t.Helper()
	names, err := o.FS.ReadDir(o.Dir)
	d := directory{}
	for _, name := range names {
		b, failed := vfs.ReadFile(o.FS, path.Join(o.Dir, name))
		d[name], err = b, errors.Join(err, failed)
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// history is a closed log with transactions and several leader epochs.
type history struct {
	name    string
	o       Options
	files   directory
	earlier []directory // the files at earlier times
	visible map[kafka.Offset]string
	epochs  []kafka.EpochOffset
	deletes kafka.Offset
}

// newHistory writes a log. Every third transaction is aborted, and some span segments.
func newHistory(t *testing.T, compacted, listed bool) *history {
	h := &history{name: fmt.Sprintf("compacted=%v,listed=%v", compacted, listed)}
	h.o = options(vfstest.NewMem(0), Config{SegmentBytes: 1200, IndexIntervalBytes: 250, Gaps: GapsAreHoles})
	h.o.ListsSegments = func() bool { return listed }
	if compacted {
		h.o.Config.Gaps = GapsExpected
	}
	l := openFresh(t, h.o)
	for i := range 75 {
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = 7, 0, int32(i), true
		r := kv{fmt.Sprint("key ", i%(4+i%2*40)), strings.Repeat("v", i%11*4)} // some are tombstones
		epoch := kafka.LeaderEpoch(i / 18)
		mustAppend(t, l, keyedBy(b, 1, r), epoch)
		if i%3 == 2 {
			marker := record.EndTransaction{Type: []record.ControlType{record.ControlCommit, record.ControlCommit, record.ControlAbort}[i/3%3]}
			if _, err := l.Append(record.AppendEndTransaction(nil, 7, 0, marker, 1), epoch, record.FromCoordinator); err != nil {
				t.Fatal(err)
			}
		}
		if i%12 == 11 {
			if o := cleanAll(l, int64(i)*100); compacted && i < 60 {
				mustClean(t, l, o)
			}
			h.earlier = append(h.earlier, readDirectory(t, h.o))
		}
	}
	h.endWith(t, l)
	return h
}

// endWith records the final state of the log.
func (h *history) endWith(t *testing.T, l *Log) {
	if err := l.Snapshot(); err != nil {
		t.Fatal(err)
	}
	c, err := l.Sync()
	if err != nil {
		t.Fatal(err)
	}
	h.visible, _ = readCommitted(t, l)
	h.o.Checkpoint, h.files, h.epochs, h.deletes = &c, readDirectory(t, h.o), l.Epochs(), l.DeletesRemovedBelow()
	h.o.LastEpoch = &h.epochs[len(h.epochs)-1].Epoch
}

// readCommitted returns the batches that a read_committed consumer gets, and the offsets that it is
// refused.
func readCommitted(t *testing.T, l *Log) (visible map[kafka.Offset]string, refused map[kafka.Offset]bool) {
	t.Helper()
	visible, refused = map[kafka.Offset]string{}, map[kafka.Offset]bool{}
	for from := l.LogStart(); from < l.LogEnd(); from++ {
		b, next, err := l.ReadCopy(nil, from, 1, l.LogEnd(), true)
		var aborted []AbortedTransaction
		if err == nil {
			aborted, err = l.AbortedTransactions(from, next)
		}
		if refused[from] = errors.Is(err, kafka.ErrCorruptMessage); refused[from] {
			continue
		}
		if err != nil {
			t.Fatalf("offset %d: %v", from, err)
		}
		batch := record.Batch(b)
		if len(b) == 0 || batch.BaseOffset() != from || batch.Control() || batch.Count() == 0 {
			continue
		}
		if !slices.ContainsFunc(aborted, func(a AbortedTransaction) bool { return a.FirstOffset <= from && from < a.LastOffset }) {
			visible[from] = string(b)
		}
	}
	return visible, refused
}

// fault gives a file other content; nil deletes it.
type fault struct {
	what, file string
	content    []byte
}

// faults returns each fault for each file that the directory has or has had.
func (h *history) faults(rng *rand.Rand) (all []fault) {
	for _, name := range slices.Sorted(maps.Keys(h.files)) {
		b := h.files[name]
		all = append(all, fault{"deleted", name, nil}, fault{"emptied", name, []byte{}}, fault{"zeroed", name, make([]byte, len(b))})
		for range 3 {
			flipped := bytes.Clone(b)
			flipped[rng.IntN(len(b))] ^= 1 << rng.IntN(8)
			all = append(all, fault{"flipped", name, flipped}, fault{"cut", name, b[:rng.IntN(len(b))]})
		}
		for at := 0; path.Ext(name) == dataSuffix && at < len(b); at += record.Batch(b[at:]).Size() {
			all = append(all, fault{"cut", name, b[:at]})
		}
	}
	for _, d := range h.earlier {
		for _, name := range slices.Sorted(maps.Keys(d)) {
			if !bytes.Equal(d[name], h.files[name]) {
				all = append(all, fault{"older", name, d[name]})
			}
		}
	}
	return all
}

// with returns the options of a copy of the log with faults.
func (h *history) with(t *testing.T, faults ...fault) Options {
	t.Helper()
	o, files := h.o, maps.Clone(h.files)
	for _, f := range faults {
		files[f.file] = f.content
	}
	o.FS = vfstest.NewMem(0)
	err := o.FS.MkdirAll(o.Dir)
	for name, b := range files {
		if b != nil {
			err = errors.Join(err, vfs.ReplaceFile(o.FS, path.Join(o.Dir, name), b))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// problems returns what `log verify` reports, and checks that it changes nothing.
func problems(t *testing.T, o Options) (found []error) {
	t.Helper()
	before := readDirectory(t, o)
	o.ReadOnly = true
	l, err := Open(o)
	if err == nil {
		err = l.Verify(context.Background(), func(c *Corruption) { found = append(found, c) })
		_ = l.Close()
	}
	if corruptionOf(err) != nil {
		found = append(found, err)
	} else if err != nil {
		t.Fatal(err)
	}
	if !maps.EqualFunc(before, readDirectory(t, o), bytes.Equal) {
		t.Error("the verification has changed files")
	}
	return found
}

// check opens the log twice. Each time, it serves what it did before the faults, or is damaged.
func (h *history) check(t *testing.T, o Options, what string) (damaged bool) {
	t.Helper()
	for start := range 2 {
		l, err := Open(o)
		if corruptionOf(err) != nil {
			return true // the store sets the files aside
		}
		if err = errors.Join(err, l.FinishRecovery()); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		l.OnHighWatermark(l.LogEnd())
		if len(l.Damaged()) == 0 && (damaged || l.FirstUnstable() != kafka.NoOffset) {
			t.Errorf("%s, start %d: no damage is known, first unstable offset %d", what, start, l.FirstUnstable())
		}
		visible, refused := readCommitted(t, l)
		for offset := range l.LogEnd() {
			if !refused[offset] && visible[offset] != h.visible[offset] {
				t.Fatalf("%s, start %d: offset %d is served as %q, want %q; damage %+v", what, start, offset, visible[offset], h.visible[offset], l.Damaged())
			}
		}
		scrubbed(t, l)
		if damaged = len(l.Damaged()) > 0; !damaged && slices.Contains(slices.Collect(maps.Values(refused)), true) {
			t.Errorf("%s, start %d: reads are refused, but no damage is known", what, start)
		}
		if !damaged && l.Epoch().Epoch != h.epochs[len(h.epochs)-1].Epoch {
			t.Errorf("%s, start %d: leader epochs %v, want %v", what, start, l.Epochs(), h.epochs)
		}
		if _, err := l.Sync(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		_ = l.Close()
	}
	return damaged
}
