package replica

import (
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
)

// sparseRemote is a bucket whose objects have one batch each, which is empty below offset records.
// The first read of each is pending.
type sparseRemote struct {
	Remote
	records    kafka.Offset
	reads      int
	downloaded map[kafka.Offset]bool
}

func (r *sparseRemote) Read(q RemoteRead) (FetchResult, error) {
	r.reads++
	if !r.downloaded[q.From] {
		r.downloaded[q.From] = true
		return FetchResult{Pending: true, Next: q.From}, nil
	}
	b := record.Batch(batch(1))
	b.SetBaseOffset(q.From)
	if q.From < r.records {
		b = record.AppendEmpty(nil, b)
	}
	return FetchResult{Records: CopiedRecords(b), Next: q.From + 1, MayHaveEmpty: b.Count() == 0}, nil
}

// A fetch is repeated after each download. It must continue where it was in a run of empty batches,
// unless the log may have changed.
func TestRunOfEmptyBatchesIsPassedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const run = 200
		r := &sparseRemote{records: run, downloaded: map[kafka.Offset]bool{}}
		p, d := newTiered(t, r)
		for range run {
			mustAppend(t, p, 1, AcksLeader)
		}
		d.sync()
		m := leading(2, 2, 1)
		m.Tier = &metadata.Tier{End: run + 1, Manifest: [16]byte{2}}
		apply(t, p, m)
		if err := d.SetLogStart(t.Context(), run+1); err != nil {
			t.Fatal(err)
		}
		first := func() kafka.Offset {
			t.Helper()
			for {
				res, err := p.Fetch(FetchRequest{MaxBytes: 1, MinOneBatch: true, SkipEmpty: true,
					LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch})
				if err != nil || res.Pending != (res.Records.Len() == 0) {
					t.Fatalf("%d bytes, pending %t: %v", res.Records.Len(), res.Pending, err)
				}
				if !res.Pending {
					return record.Batch(res.Records.Bytes()).BaseOffset()
				}
			}
		}
		if got := first(); got != run || r.reads > 4*run {
			t.Errorf("offset %d after %d reads, want %d after at most %d", got, r.reads, run, 4*run)
		}
		r.records = 7
		m = leading(3, 3, 1)
		m.Tier = &metadata.Tier{End: run + 1, Manifest: [16]byte{3}}
		apply(t, p, m)
		if got := first(); got != 7 {
			t.Errorf("offset %d in the next leader epoch, want 7", got)
		}
	})
}
