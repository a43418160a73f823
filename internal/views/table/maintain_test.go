package table

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/views/table/iceberg"
)

// renamed is a bucket under another name, like a complete copy of it.
type renamed struct {
	bucket.Bucket
	name string
}

func (r renamed) Name() string { return r.name }

func newHistory(t *testing.T, seed uint64, interval string) *history {
	h := &history{rng: rand.New(rand.NewPCG(seed, 0)), bucket: buckettest.NewMem(clock.System{}, seed)}
	h.cluster = newCluster(t, h.bucket, 3, map[string]string{"chronik.table.interval.ms": interval})
	return h
}

// at returns the table, all of whose snapshots must name only that bucket.
func (h *history) at(t *testing.T, name string) *iceberg.Table {
	t.Helper()
	last, err := iceberg.Load(t.Context(), renamed{h.bucket, name}, h.directory())
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range last.Meta.Snapshots {
		files, err := last.Files(t.Context(), &s)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range append(files, iceberg.DataFile{Path: s.ManifestList}, iceberg.DataFile{Path: last.MetadataLocation()}) {
			if !strings.HasPrefix(f.Path, name+"/") {
				t.Fatalf("the table in %s names %s", name, f.Path)
			}
		}
	}
	return last
}

// TestLeaderWithAnotherBucket: the table gets no path of another bucket. Another name of the same
// bucket is no obstacle.
func TestLeaderWithAnotherBucket(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newHistory(t, 1, "5000")
		var other bucket.Bucket = buckettest.NewMem(clock.System{}, 1)
		h.view = func(id kafka.BrokerID) bucket.Bucket {
			if id == 2 {
				return renamed{other, "file:///other"}
			}
			return h.bucket
		}
		h.lead(1, 2)
		h.produce(1, json1(`{"id":1}`))
		s := h.start(1)
		defer h.kill(1)
		h.start(2)
		time.Sleep(2 * time.Minute)
		if status := s.Statuses()[0]; status.Rows > 0 || !strings.Contains(status.Error, "set the same bucket on all nodes") {
			t.Errorf("%+v", status)
		}
		h.kill(2)
		other = h.bucket
		h.start(2)
		defer h.kill(2)
		time.Sleep(2 * time.Minute)
		h.at(t, h.bucket.Name())
		h.check(t)
	})
}

// TestTableOfOlderRelease: its delta-encoded files need Spark's other reader, also if no record
// follows. A path that it has committed under another name of the bucket is rewritten.
func TestTableOfOlderRelease(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newHistory(t, 1, "600000")
		dir := h.directory()
		if err := h.bucket.Replace(t.Context(), dir+"/data/1.parquet", nil); err != nil {
			t.Fatal(err)
		}
		files := []iceberg.DataFile{{Path: "file:///mount/" + dir + "/data/1.parquet", Format: "PARQUET", Records: 1}}
		if _, err := iceberg.Create(h.bucket, dir).Append(t.Context(), files, iceberg.Change{Now: time.Now()}); err != nil {
			t.Fatal(err)
		}
		h.start(1)
		defer h.kill(1)
		time.Sleep(2 * time.Hour)
		if last := h.at(t, h.bucket.Name()); last.Meta.Properties[vectorizedProperty] != "false" || last.Version != 3 {
			t.Errorf("version %d has the properties %v", last.Version, last.Meta.Properties)
		}
	})
}

func TestNewTableAllowsVectorizedReads(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newHistory(t, 1, "5000")
		h.start(1)
		defer h.kill(1)
		time.Sleep(time.Minute)
		if last := h.at(t, h.bucket.Name()); last.Meta.Properties[vectorizedProperty] != "true" || last.Version != 1 {
			t.Errorf("version %d has the properties %v", last.Version, last.Meta.Properties)
		}
	})
}
