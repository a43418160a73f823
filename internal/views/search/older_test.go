package search

import (
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// indexNames returns the names in the directory of the first partition's index on node 1.
func (w *world) indexNames() (dir string, names []string) {
	dir = w.nodes[0].folder(kafka.TopicPartition{Topic: w.id}).dir
	names, err := w.fs[0].ReadDir(dir)
	if err != nil {
		w.t.Fatal(err)
	}
	return dir, names
}

// withOlderIndex returns a partition with 100 orders, of which 50 are only in the bucket. Its index
// has the name that older releases give it, and lacks the word "order", as theirs lack others.
func withOlderIndex(t *testing.T, suffix string) *world {
	other := newWorld(t, 1, 1)
	b := record.NewBuilder()
	for i := range int64(100) {
		b.Add(i, nil, []byte("other"))
	}
	other.logs[0].append(b, &other.codecs)
	other.nodes[0].unindexedMin = 1
	other.index()
	dir, names := other.indexNames()
	w := tiered(t, 1)
	w.fs[0] = other.fs[0]
	if err := w.fs[0].Rename(path.Join(dir, names[0]), path.Join(dir, strings.Replace(names[0], indexSuffix, suffix, 1))); err != nil {
		t.Fatal(err)
	}
	w.start(0)
	w.nodes[0].unindexedMin = 1
	return w
}

// The index of an older release is not used. It is replaced, also for records in the bucket.
func TestOlderIndex(t *testing.T) {
	for _, suffix := range []string{".index", "-v2.index", "-v3.index"} {
		t.Run(suffix, func(t *testing.T) { replacesOlderIndex(t, suffix) })
	}
}

func replacesOlderIndex(t *testing.T, suffix string) {
	synctest.Test(t, func(t *testing.T) {
		w := withOlderIndex(t, suffix)
		if res := w.within(Search{Query: "order", Since: NoTime, Limit: 1000}); len(res.Records) != 100 {
			t.Errorf("with the older index, %d of 100 records are found", len(res.Records))
		}

		w.logs[0].setAway(true)
		x := newIndexer(w.nodes[0])
		for x.sweep(); x.pass(t.Context()); {
		}
		w.fill(0, 1)
		began := time.Now()
		for x.pass(t.Context()) {
		}
		if files := w.files(0); time.Since(began) > 0 || files[len(files)-1].end != 110 {
			t.Errorf("without the bucket, new records have the files %+v after %v", files, time.Since(began))
		}
		w.logs[0].setAway(false)

		w.start(0)
		w.index()
		if res := w.within(Search{Query: "order", Since: NoTime, Limit: 1000}); len(res.Records) != 110 {
			t.Errorf("with the new index, %d of 110 records are found", len(res.Records))
		}
		if res := w.within(Search{Query: "absent", Since: NoTime, Limit: 1000}); res.Covered[0].Read != 0 {
			t.Errorf("with the new index, %d offsets are read", res.Covered[0].Read)
		}
		// Older releases ignore and delete files with other names than their own.
		if _, names := w.indexNames(); strings.Count(strings.Join(names, " "), indexSuffix) != len(names) {
			t.Errorf("the index has the files %v", names)
		}
	})
}
