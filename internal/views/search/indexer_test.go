package search

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/search/index"
)

func (w *world) files(partition int32) []indexFile {
	w.t.Helper()
	files, err := w.nodes[0].folder(kafka.TopicPartition{Topic: w.id, Partition: partition}).files()
	if err != nil {
		w.t.Fatal(err)
	}
	return files
}

// Large records in one partition do not shrink the index files of others.
func TestFileSizeOfEachPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 2)
		var block []byte // words that fill a filter
		for i := range int64(8000) {
			block = append(strconv.AppendInt(block, 100_000+i*37, 36), ' ')
		}
		for range index.BlocksMax {
			b := record.NewBuilder()
			b.Add(w.time, nil, block)
			w.logs[0].append(b, &w.codecs)
		}
		w.fill(1, index.BlocksMax/2)
		x := newIndexer(w.nodes[0])
		x.pass(t.Context())
		if files := w.files(0); len(files) != 1 || files[0].blocks != index.BlocksMax {
			t.Fatalf("the large records do not fill a file: %+v", files)
		}
		if files := w.files(1); len(files) != 1 || files[0].start != 0 {
			t.Errorf("the small records have the files %+v, want one for all", files)
		}
		if x.forget(nil); len(x.perFile) > 0 {
			t.Errorf("sizes of deleted partitions stay: %v", x.perFile)
		}
	})
}

// The records on the disk are indexed while the bucket is away.
func TestIndexWhileBucketAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := tiered(t, 1)
		w.nodes[0].unindexedMin, w.logs[0].away = 1, true
		newIndexer(w.nodes[0]).pass(testkit.Context(t, time.Minute))
		if files := w.files(0); len(files) != 1 || files[0].start != 50 || files[0].end != 100 || files[0].epoch != 1 {
			t.Errorf("files %+v, want one with the offsets 50 to 100", files)
		}
	})
}

// A partition whose index needs the bucket holds up the others only for a moment, and not in each
// pass.
func TestIndexerGivesUpBucket(t *testing.T) {
	for name, prepare := range map[string]func(*world, *fakeLog){
		"records leave the disk before they are read": func(_ *world, l *fakeLog) {
			l.fetched = func() { l.local = 90 }
		},
		"records leave the disk after they were read": func(w *world, l *fakeLog) {
			l.opened = func() {
				w.fill(0, 1)
				l.local, l.opened = 100, nil
			}
		},
		"the log has lost the epoch of a file": func(w *world, l *fakeLog) {
			w.logs[1].leader = 2
			newIndexer(w.nodes[0]).pass(w.t.Context())
			w.logs[1].leader = 1
			l.truncate(l.local)
			w.fill(0, 5)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := tiered(t, 2)
				w.nodes[0].unindexedMin = 1
				prepare(w, w.logs[0])
				w.logs[0].away = true
				x, ctx := newIndexer(w.nodes[0]), testkit.Context(t, time.Minute)
				began := time.Now()
				if x.pass(ctx); len(w.files(1)) != 1 || time.Since(began) == 0 {
					t.Fatalf("after %v, the other partition has the files %+v", time.Since(began), w.files(1))
				}
				began = time.Now()
				if x.pass(ctx); time.Since(began) > 0 {
					t.Errorf("the next pass waits for %v", time.Since(began))
				}
			})
		})
	}
}
