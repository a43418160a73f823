package replica

import (
	"context"
	"testing"
	"testing/synctest"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// timedDisk is a log whose records have their offsets as timestamps.
type timedDisk struct{ *memDisk }

func (d timedDisk) Log() (store.Reader, error) { return d, nil }

func (d timedDisk) OffsetForTimestamp(millis int64, limit kafka.Offset) (kafka.TimestampOffset, bool, error) {
	at := max(kafka.Offset(millis), d.LogStart())
	return kafka.TimestampOffset{Timestamp: int64(at), Offset: at}, at < limit, nil
}

func (d timedDisk) MaxTimestamp() (kafka.TimestampOffset, bool, error) {
	return kafka.TimestampOffset{}, false, nil
}

func (d timedDisk) Read(from kafka.Offset, _ int, _ kafka.Offset, _ bool) (log.Slice, error) {
	return log.Slice{Next: from + 1}, nil
}

// testRemote is a bucket that has the same records.
type testRemote struct {
	Remote
	read   func(RemoteRead) FetchResult
	search func(from, limit kafka.Offset) // called before each search
}

func (r *testRemote) Read(q RemoteRead) (FetchResult, error) { return r.read(q), nil }

func (r *testRemote) OffsetForTimestamp(_ context.Context, _ RemoteLog, millis int64, from, limit kafka.Offset) (kafka.TimestampOffset, bool, error) {
	if millis == TimestampMax {
		return kafka.TimestampOffset{Timestamp: int64(limit - 1), Offset: limit - 1}, true, nil
	}
	r.search(from, limit)
	at := max(kafka.Offset(millis), from)
	return kafka.TimestampOffset{Timestamp: int64(at), Offset: at}, at < limit, nil
}

// newTiered returns a led partition with ten records, of which the first five are only in the
// bucket.
func newTiered(t *testing.T, r Remote) (*Partition, timedDisk) {
	t.Helper()
	d := timedDisk{newMemDisk()}
	n := testNode(1)
	n.remote = r
	p := newPartition(testID, "orders", d, config.Default().Topic, n)
	m := leading(1, 1, 1)
	m.Tier = &metadata.Tier{End: 5, Manifest: [16]byte{1}}
	for range 10 {
		if _, err := d.Append(batch(1), 0, 0); err != nil {
			t.Fatal(err)
		}
	}
	apply(t, p, m)
	d.sync()
	if err := d.SetLogStart(t.Context(), 5); err != nil {
		t.Fatal(err)
	}
	return p, d
}

// A gap at the end of the tier, which compaction has left, must not stop a consumer: the next
// records are in the files.
func TestFetchContinuesAfterTier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := newTiered(t, &testRemote{read: func(q RemoteRead) FetchResult { return FetchResult{Next: q.Tier.End} }})
		res, err := p.Fetch(FetchRequest{From: 3, MaxBytes: 1000, MinOneBatch: true, LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: 0})
		if err != nil || res.Diverging != nil || res.Next != 6 {
			t.Errorf("the fetch continues at offset %d, %+v, %v; want the record at offset 5", res.Next, res.Diverging, err)
		}
	})
}

// A search by time may wait for the bucket. Files that are deleted meanwhile must not hide the
// records that were in them.
func TestSearchWhileFilesAreDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &testRemote{}
		p, d := newTiered(t, r)
		r.search = func(kafka.Offset, kafka.Offset) {
			p.tier.Store(&metadata.Tier{End: 8, Manifest: [16]byte{2}})
			if err := d.SetLogStart(t.Context(), 8); err != nil {
				t.Error(err)
			}
		}
		if got, err := p.OffsetForTimestamp(t.Context(), 6, ReadUncommitted, kafka.NoLeaderEpoch); err != nil || got.Offset != 6 {
			t.Errorf("found offset %d, %v, want 6", got.Offset, err)
		}
	})
}

// TestSpecialTimestamps: an idle topic may have all records in the bucket. Without remote storage,
// there is no offset for it, also if there was one before.
func TestSpecialTimestamps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := newTiered(t, &testRemote{})
		check := func(timestamp int64, want kafka.Offset) {
			t.Helper()
			if got, err := p.OffsetForTimestamp(t.Context(), timestamp, ReadUncommitted, kafka.NoLeaderEpoch); err != nil || got.Offset != want {
				t.Errorf("timestamp %d: offset %d, %v, want %d", timestamp, got.Offset, err, want)
			}
		}
		check(TimestampEarliest, 0)
		check(TimestampMax, 4)
		check(TimestampEarliestLocal, 5)
		check(TimestampLatestTiered, 4)
		check(TimestampEarliestPendingUpload, 5)
		p.tier.Store(&metadata.Tier{Start: 5, End: 5, Generation: 1})
		check(TimestampLatestTiered, kafka.NoOffset)
		check(TimestampEarliestPendingUpload, kafka.NoOffset)
	})
}
