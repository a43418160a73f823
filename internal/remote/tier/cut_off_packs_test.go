package tier

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/buckettest"
)

// ofEpoch is a log with a batch of one leader epoch at each offset.
type ofEpoch kafka.LeaderEpoch

func (epoch ofEpoch) ReadCopy(dst []byte, from kafka.Offset, _ int, limit kafka.Offset, _ bool) ([]byte, kafka.Offset, error) {
	for at := from; at < limit; at++ {
		b := record.NewBuilder()
		b.BaseOffset, b.LeaderEpoch = at, kafka.LeaderEpoch(epoch)
		b.Add(1, nil, []byte("value"))
		dst = append(dst, b.Build()...)
	}
	return dst, limit, nil
}

// The log begins within the first entry, whose end a later leader has replaced, and ends at a gap.
func TestPackedLogTakesPartsOfEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, id := buckettest.NewMem(clock.System{}, 0), kafka.TopicPartition{Topic: kafka.NewTopicID()}
		var entries []packEntry
		for i, e := range []struct {
			epoch             kafka.LeaderEpoch
			start, end, until kafka.Offset
		}{{4, 3, 5, 5}, {2, 0, 6, 3}, {4, 7, 9, 9}} {
			var w format.PackWriter
			key := fmt.Sprint("pack-", i)
			_, added := w.Add(ofEpoch(e.epoch), id, e.epoch, e.start, e.end, 1<<20)
			content, err := w.Finish("cluster", 1, 1, nil)
			if added != nil || err != nil {
				t.Fatal(added, err)
			}
			written := bucket.Write(t.Context(), b, key, content)
			pack, err := format.OpenPack(bucket.NewReader(t.Context(), b, key), int64(len(content)))
			if written != nil || err != nil {
				t.Fatal(written, err)
			}
			entries = append(entries, packEntry{key: key, until: e.until, PackEntry: pack.Entries[0]})
		}
		m := NewManager(ManagerOptions{Bucket: b, Config: config.NewLive(config.Default()), Logger: slog.Default()})
		l := packedLog{m: m, start: 1, parts: continuation(entries, 1)}
		var got []string
		for run, err := range l.runs(t.Context(), 2) {
			if err != nil {
				t.Fatal(err)
			}
			for _, batch := range run.batches {
				got = append(got, fmt.Sprint(batch.BaseOffset(), "@", batch.LeaderEpoch()))
			}
		}
		if want := "[1@2 2@2 3@4 4@4]"; fmt.Sprint(got) != want {
			t.Errorf("the log has %v, want %s", got, want)
		}
	})
}
