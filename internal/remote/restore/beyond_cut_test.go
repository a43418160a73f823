package restore

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/ownership"
	"chronik/internal/storage/log"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/vfstest"
)

// watchedLog remembers the lowest offset that was read.
type watchedLog struct {
	*log.Log
	lowest kafka.Offset
}

func (l *watchedLog) ReadCopy(dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) ([]byte, kafka.Offset, error) {
	l.lowest = min(l.lowest, from)
	return l.Log.ReadCopy(dst, from, maxBytes, limit, atLeastOne)
}

// Many records with old timestamps follow a commit. They are read only if it is newer than the cut.
func TestSearchOfLogStopsAtTheCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		l, err := log.Open(log.Options{FS: vfstest.NewMem(0), Dir: "p", Clock: clock.System{}, Config: log.Config{SegmentBytes: 1 << 20}})
		check(err)
		defer l.Close()
		check(l.FinishRecovery())
		const committed, end = 1_000_000, 64
		marker := record.EndTransaction{Type: record.ControlCommit, Decision: record.Decision{Cluster: 7, Offset: 5}}
		_, err = l.Append(record.AppendEndTransaction(nil, 9, 0, marker, committed), 0, record.FromCoordinator)
		check(err)
		for range end - 1 {
			b := record.NewBuilder()
			b.Add(1000, nil, make([]byte, searchBytes/8))
			_, err := l.Append(b.Build(), 0, record.FromClient)
			check(err)
		}
		for began, beyond := range map[int64]bool{committed - 1: true, 2 * committed: false} {
			watched := &watchedLog{Log: l, lowest: end}
			search := CommitSearch{Cut: &backup.Cut{Began: began}, Cluster: 7}
			check(search.ReadLog(watched, 0, end))
			if search.Found != beyond || !beyond && watched.lowest < end/2 {
				t.Errorf("cut at %d: found %v, read from offset %d", began, search.Found, watched.lowest)
			}
		}
	})
}

// A partition without transactions has lost its manifest after 1,000 hourly uploads.
func TestSearchWithoutManifestStopsAtTheCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := buckettest.NewMem(clock.System{}, 1)
		search := tierSearch{chain: ownership.NewChain(b, "a"), tier: metadata.Tier{End: 1000}}
		for at := range search.tier.End {
			time.Sleep(time.Hour)
			if err := bucket.Write(t.Context(), b, format.NewSegmentKey("a", search.id, at, at+1, 0), make([]byte, 1000)); err != nil {
				t.Fatal(err)
			}
		}
		search.Cut = &backup.Cut{Began: time.Now().UnixMilli()}
		if err := search.readListed(t.Context()); err != nil {
			t.Fatal(err)
		}
		if reads := b.Calls("read"); reads < 2 || reads > 10 {
			t.Errorf("%d reads", reads)
		}
	})
}

// A commit beyond the cut must not be overlooked because its marker is cut off.
func TestSearchRefusesCutOffBatch(t *testing.T) {
	end := record.EndTransaction{Type: record.ControlCommit, Decision: record.Decision{Cluster: 7, Offset: 5}}
	marker := record.AppendEndTransaction(nil, 9, 0, end, 0)
	search := CommitSearch{Cluster: 7}
	if err := search.read(marker[:len(marker)-1], 0, 1); !errors.Is(err, record.ErrPartial) {
		t.Errorf("found %v, %v", search.Found, err)
	}
}
