package iceberg

import (
	"bytes"
	"context"
	"errors"
	"io"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
)

// TestTwoWriters: of two commits to the same version, one wins, also if the response to it is lost.
// The other one fails, and succeeds after the table was loaded again.
func TestTwoWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := testkit.Context(t, time.Hour)
		b := buckettest.NewMem(clock.System{}, 1)
		file := func(path string) []DataFile { return []DataFile{{Path: path, Format: "PARQUET", Records: 1, Bytes: 1}} }
		first, err := Create(b, "t").Append(ctx, file("a"), Change{Now: time.Now()})
		if err != nil {
			t.Fatal(err)
		}
		unheard := *first
		unheard.bucket = lostResponses{b}
		if next, err := unheard.Append(ctx, file("b"), Change{Now: time.Now()}); err != nil || next.Version != 2 {
			t.Errorf("a commit without a response: %v", err)
		}
		if _, err := first.Append(ctx, file("c"), Change{Now: time.Now()}); !errors.Is(err, ErrLost) {
			t.Errorf("the commit that came too late: %v", err)
		}
		last, err := Load(ctx, b, "t")
		if err != nil {
			t.Fatal(err)
		}
		if last, err = last.Append(ctx, file("c"), Change{Now: time.Now()}); err != nil {
			t.Fatal(err)
		}
		files, err := last.Files(ctx, last.Meta.Snapshot())
		if err != nil || len(files) != 3 || last.Meta.Total("total-records") != 3 {
			t.Errorf("%d files, %v", len(files), err)
		}
	})
}

// lostResponses is a bucket that creates objects, but says that it may not have.
type lostResponses struct{ bucket.Bucket }

func (l lostResponses) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	return errors.Join(l.Bucket.Create(ctx, key, content, size), errors.New("the connection was closed before the response"))
}

// TestSnapshotsAreBounded: with short intervals, or with a clock that stands still because it was
// ahead, the metadata do not grow for ever.
func TestSnapshotsAreBounded(t *testing.T) {
	for _, interval := range []time.Duration{0, time.Second, time.Minute} {
		now := time.UnixMilli(1_800_000_000_000)
		m := &Metadata{Refs: map[string]Ref{"lost": {SnapshotID: 3}}}
		for id := range int64(8000) {
			m.Snapshots = append(m.Snapshots, Snapshot{SnapshotID: id, TimestampMS: now.UnixMilli()})
			m.expire(now)
			now = now.Add(interval)
		}
		ids := map[int64]bool{}
		for _, s := range m.Snapshots {
			ids[s.SnapshotID] = true
		}
		if !ids[3] || !ids[7999] || !ids[7999-50] || len(ids) > 300 {
			t.Errorf("one snapshot in %v: %d of them are left", interval, len(ids))
		}
		if interval == time.Minute && !ids[7999-60] {
			t.Error("a snapshot was dropped within an hour")
		}
	}
}

// frozenHint is a bucket that does not let the version hint be overwritten, and may list nothing.
type frozenHint struct {
	bucket.Bucket
	empty bool
}

func (f *frozenHint) Replace(ctx context.Context, key string, content []byte) error {
	return f.Create(ctx, key, bytes.NewReader(content), int64(len(content)))
}

func (f *frozenHint) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	if f.empty {
		return func(func(bucket.Object, error) bool) {}
	}
	return f.Bucket.List(ctx, prefix, after)
}

// TestOldHint: readers find the last version although the hint is old, also after the version that
// it names was deleted. A store that lists nothing does not make the table a new one.
func TestOldHint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := testkit.Context(t, time.Minute)
		b := &frozenHint{Bucket: buckettest.NewMem(clock.System{}, 1)}
		if _, err := Load(ctx, b, "t"); !errors.Is(err, bucket.ErrNotFound) {
			t.Errorf("a table that does not exist: %v", err)
		}
		table := Create(b, "t")
		for version := 1; version <= 2*hintedMax; version++ {
			var err error
			if table, err = table.Append(ctx, []DataFile{{Path: "a", Format: "PARQUET", Records: 1, Bytes: 1}}, Change{Now: time.Now()}); err != nil {
				t.Fatal(err)
			}
			_ = table.Hint(ctx)
			if last, err := LoadHinted(ctx, b, "t"); err != nil || last.Version != version {
				t.Fatalf("readers find %+v instead of version %d: %v", last, version, err)
			}
		}
		for version := 1; version <= hintedMax; version++ {
			if err := b.Delete(ctx, versionKey("t", version)); err != nil {
				t.Fatal(err)
			}
		}
		if last, err := LoadHinted(ctx, b, "t"); err != nil || last.Version != 2*hintedMax {
			t.Errorf("after old versions were deleted, readers find %+v: %v", last, err)
		}
		b.empty = true
		if _, err := Load(ctx, b, "t"); err == nil || errors.Is(err, bucket.ErrNotFound) {
			t.Errorf("a store that lists nothing: %v", err)
		}
	})
}
