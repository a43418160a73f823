package wal

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/testing/vfstest"
)

type syncedFile struct{}

func (syncedFile) Sync() error      { return nil }
func (syncedFile) BeginSync() int64 { return 0 }

// A log that has lost a confirmed group says so. The confirmation does not vouch for the record
// that then gets the same LSN.
func TestLostConfirmedGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		options := func(o *Options) { o.Empty = []byte("empty") }
		fs := vfstest.NewMem(0)
		l := open(t, fs, options)
		_, err := l.Append(context.Background(), []byte("lost"))
		time.Sleep(2 * confirmDelay)
		if groups := l.Stats().Groups; groups != 1 {
			t.Errorf("%d syncs for one record without a reference", groups)
		}
		if err := errors.Join(err, l.Close(), fs.Corrupt("wal/"+fileName(1),
			headerBlock+groupHeader+recordHeader, 1)); err != nil {
			t.Fatal(err)
		}
		l = open(t, fs, options)
		if lost := l.Lost(); lost == nil || lost.Records != 1 {
			t.Errorf("the log has lost %v", lost)
		}
		_, err = l.Append(context.Background(), []byte("new"))
		if err := errors.Join(err, l.Close()); err != nil {
			t.Fatal(err)
		}
		l = open(t, fs, options)
		defer l.Close()
		var last Record
		if err := l.Replay(0, func(r Record) error { last = r; return nil }); err != nil || last.LSN != 1 ||
			last.ReferencesUntil > 1 {
			t.Errorf("record %d is confirmed below %d; %v", last.LSN, last.ReferencesUntil, err)
		}
	})
}

// Only the last reference before a pause costs another sync.
func TestBusyLogNeedsNoEmptyRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, vfstest.NewMem(0), func(o *Options) { o.Empty, o.ReferenceBytes = []byte("empty"), 100 })
		defer l.Close()
		stream := Stream{OnDurable: func(int64) {}}
		for range 100 {
			if _, err := l.Submit(&Entry{Head: []byte("head"), Body: make([]byte, 100), Reference: syncedFile{},
				Stream: &stream}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(confirmDelay / 7)
		}
		time.Sleep(time.Minute)
		if records := l.Stats().Records; records != 101 {
			t.Errorf("%d records, want 101", records)
		}
	})
}
