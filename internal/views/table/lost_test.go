package table

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/iceberg"
)

// TestLostRecords lets the topic lose records that its table has, and get others with their
// offsets. In the end the table has those of the topic.
func TestLostRecords(t *testing.T) {
	removed := 0
	for seed := range testkit.Seeds(t, 30, 3) {
		bubble(t, func(t *testing.T) {
			h := &history{rng: rand.New(rand.NewPCG(seed, 0)), bucket: buckettest.NewMem(clock.System{}, seed)}
			h.cluster = newCluster(t, h.bucket, 3, map[string]string{"chronik.table.interval.ms": "5000"})
			for id := range kafka.BrokerID(3) {
				h.start(id + 1)
			}
			for range 30 {
				id := kafka.BrokerID(1 + h.rng.IntN(3))
				switch h.rng.IntN(5) {
				case 0, 1:
					h.produceSome()
				case 2:
					h.lose(int32(h.rng.IntN(3)), h.rng.IntN(40))
					if h.rng.IntN(2) == 0 {
						h.produceSome()
					}
				case 3:
					h.lead(int32(h.rng.IntN(3)), id)
				case 4:
					h.kill(id)
					h.start(id)
				}
				time.Sleep(time.Duration(h.rng.Int64N(int64(15 * time.Second))))
			}
			h.produceSome() // so that there is a table
			time.Sleep(2 * time.Minute)
			for id := range kafka.BrokerID(3) {
				h.kill(id + 1)
			}
			removed += h.checkStamps(t)
			if t.Failed() {
				t.Logf("seed %d", seed)
			}
		})
	}
	if removed == 0 && !t.Failed() {
		t.Error("no table had records that its topic had lost")
	}
}

// checkStamps compares the last snapshot with the topic. It returns the number of times that
// records were removed.
func (h *history) checkStamps(t *testing.T) (removed int) {
	ctx := testkit.Context(t, time.Hour)
	last, err := iceberg.Load(ctx, h.bucket, h.directory())
	if err != nil {
		t.Fatal(err)
	}
	files, err := last.Files(ctx, last.Meta.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	rows := map[stamped]int{}
	for _, f := range files {
		content, err := bucket.ReadAll(ctx, h.bucket, last.Key(f.Path), 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range readStamped(t, content) {
			rows[r]++
		}
	}
	for p, log := range h.mu.logs {
		for o, r := range log {
			at := stamped{position{int32(p), kafka.Offset(o)}, r.Timestamp}
			if r.Sequence != aborted {
				if rows[at] != 1 {
					t.Errorf("the table has %+v %d times", at, rows[at])
				}
				delete(rows, at)
			}
		}
	}
	for r := range rows {
		t.Errorf("the topic does not have %+v", r)
	}
	for _, s := range last.Meta.Snapshots {
		if s.Summary["operation"] == "overwrite" && h.meta.Image().Erasure(1) == nil {
			removed++
			if !slices.Contains(slices.Collect(maps.Values(last.Meta.Refs)), iceberg.Ref{SnapshotID: *s.ParentSnapshotID, Type: "tag"}) {
				t.Errorf("the snapshot before records were removed has no tag: %+v", last.Meta.Refs)
			}
		}
	}
	return removed
}

// oldLog is that of a leader which does not know yet that there are later ones.
type oldLog struct{ Log }

func (oldLog) Bounds(kafka.TopicPartition) (start, end kafka.Offset, epoch kafka.LeaderEpoch, err error) {
	return 0, 900, 6, nil
}

func (oldLog) EndOfEpoch(context.Context, kafka.TopicPartition, kafka.LeaderEpoch) (kafka.Offset, error) {
	return 900, nil
}

func TestOldMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Options{NodeID: 1, Log: oldLog{}, Clock: clock.System{}, Logger: slog.New(slog.DiscardHandler)})
		epoch := kafka.LeaderEpoch(7)
		if p := s.offsets(t.Context(), topicID, span{From: 1000, Epoch: &epoch}); p.Lost || p.From != 1000 || !strings.Contains(p.Error, "its metadata are old") {
			t.Errorf("%+v", p)
		}
	})
}

// TestLostTag: no tag replaces another one, or the snapshot of the latter would expire.
func TestLostTag(t *testing.T) {
	refs := map[string]iceberg.Ref{}
	for i, want := range []string{"lost-20260102T030405", "lost-20260102T030405-2", "lost-20260102T030405-3"} {
		got := lostTag(refs, time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC))
		if got != want {
			t.Errorf("%s, want %s", got, want)
		}
		refs[got] = iceberg.Ref{SnapshotID: int64(i), Type: "tag"}
	}
}
