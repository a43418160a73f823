package wal

import (
	"errors"
	"slices"
	"testing"

	"chronik/internal/base/invariant"
	"chronik/internal/testing/vfstest"
)

// withRecords returns a log that has filled several files.
func withRecords(t *testing.T) *Log {
	l := open(t, vfstest.NewMem(0), nil)
	t.Cleanup(func() { _ = l.Close() })
	for range 4 {
		if _, err := l.Append(t.Context(), make([]byte, 40<<10)); err != nil {
			t.Fatal(err)
		}
	}
	return l
}

func TestAssertionsKeepNeededFiles(t *testing.T) {
	l := withRecords(t)
	needed := l.NeededFiles()
	removed := func(name string) error {
		t.Errorf("%s is removed", name)
		return nil
	}
	caught := invariant.Catch(func() {
		l.Release(l.Next() + 1)
		l.reuse(&file{name: needed[0]}, 0, removed)
		l.remove(&file{name: needed[0]}, removed)
	})
	if len(caught) != 3 || len(needed) < 2 || !slices.Equal(l.NeededFiles(), needed) {
		t.Errorf("caught %v; of %v, the log needs %v", caught, needed, l.NeededFiles())
	}
}

func TestMisplacedGroupIsNotWritten(t *testing.T) {
	l := withRecords(t)
	for _, f := range []*file{
		{header: header{first: 5}, position: headerBlock}, // over the file's first group
		{header: header{first: 9}, position: 2 * headerBlock},
		{header: header{first: 8}},
	} {
		var err error
		caught := invariant.Catch(func() { err = l.writeTo(f, &group{first: 8}, 0, nil) })
		if len(caught) != 1 || !errors.Is(err, invariant.ErrBroken) {
			t.Errorf("%+v: caught %v, and the write returns %v", f, caught, err)
		}
	}
}

func TestSkippedLSNIsReported(t *testing.T) {
	l := withRecords(t)
	l.mu.Lock()
	l.mu.next++
	l.mu.Unlock()
	var err error
	caught := invariant.Catch(func() { _, err = l.Append(t.Context(), []byte("record")) })
	if len(caught) != 2 || err != nil { // when the group is written, and when it is durable
		t.Errorf("caught %v; the append returns %v", caught, err)
	}
}
