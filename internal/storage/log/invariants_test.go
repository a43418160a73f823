package log

import (
	"bytes"
	"errors"
	"testing"

	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

// produced returns a batch of producer 7.
func produced(epoch kafka.ProducerEpoch, sequence int32) record.Batch {
	b := record.NewBuilder()
	b.ProducerID, b.ProducerEpoch, b.BaseSequence = 7, epoch, sequence
	b.Add(1, nil, nil)
	return b.Build()
}

// writeAt writes a batch as an append does after its checks.
func writeAt(l *Log, offset kafka.Offset, epoch kafka.LeaderEpoch) error {
	b := record.Batch(plain(1, 10, 1))
	b.SetBaseOffset(offset)
	b.SetLeaderEpoch(epoch)
	if err := l.split(b); err != nil {
		return err
	}
	l.w.crcs = append(l.w.crcs, crcOfBatch(b))
	_, err := l.write(b, writeAtEnd)
	return err
}

func TestAssertionsRefuseToDestroyRecords(t *testing.T) {
	for name, step := range map[string]func(*Log) error{
		"an offset is used again": func(l *Log) error { return writeAt(l, 3, 2) },
		"an older leader epoch":   func(l *Log) error { return writeAt(l, 4, 1) },
		"a fenced producer": func(l *Log) error {
			return l.assertProducer(produced(2, 1), nil, record.FromClient)
		},
		"a duplicate": func(l *Log) error {
			return l.assertProducer(produced(3, 0), nil, record.FromClient)
		},
		"a segment in use":        func(l *Log) error { return l.unlink(l.active()) },
		"a cut in a lost segment": func(l *Log) error { return l.truncate(place{s: new(segment), offset: 3}, nil) },
		"a renumbered batch": func(l *Log) error {
			moved := produced(3, 0)
			moved.SetBaseOffset(1)
			return (&cleaner{l: l}).assertCompacted(produced(3, 0), moved)
		},
		"uncommitted records are compacted": func(l *Log) error {
			c := &cleaner{l: l, o: cleanUpTo(l, 0, 3), out: &cleanOutput{changed: true, end: 4}}
			return c.replace()
		},
	} {
		l := openFresh(t, options(vfstest.NewMem(0), Config{}))
		mustAppend(t, l, plain(3, 10, 1), 2)
		mustAppend(t, l, produced(3, 0), 2)
		had := readAll(t, l, 0, 1<<20)
		var err error
		caught := invariant.Catch(func() { err = step(l) })
		if len(caught) != 1 || !errors.Is(err, invariant.ErrBroken) {
			t.Errorf("%s: caught %v, and the step returns %v", name, caught, err)
		}
		if !bytes.Equal(readAll(t, l, 0, 1<<20), had) {
			t.Errorf("%s: the records have changed", name)
		}
	}
}

func TestOnlyNewDisorderIsReported(t *testing.T) {
	l := openFresh(t, options(vfstest.NewMem(0), Config{}))
	mustAppend(t, l, plain(3, 10, 1), 0)
	l.mu.synced.EndOffset = 100 // as if a file had said so
	mustAppend(t, l, plain(3, 10, 1), 0)
	if caught := invariant.Catch(func() { l.assertInOrderLocked(true, "a bug") }); len(caught) != 1 {
		t.Errorf("caught %v", caught)
	}
}

func TestUnreadableIsAFlag(t *testing.T) {
	for _, stored := range []struct {
		d    Damage
		want bool
	}{
		{Damage{Reason: "any words", unreadable: true}, true},
		{Damage{Reason: "at byte 9: the disk cannot read it"}, true}, // as 0.16.0 stores it
		{Damage{Reason: "CRC mismatch in a batch"}, false},
	} {
		all, _, err := decodeDamage(encodeDamage([]damageIn{{0, stored.d}}, 1))
		if err != nil || all[0].unreadable != stored.want || all[0].doubt != 0 || all[0].Differs {
			t.Errorf("%+v is read as %+v, %v", stored.d, all, err)
		}
	}
}
