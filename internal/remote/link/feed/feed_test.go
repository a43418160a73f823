package feed

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
	"chronik/internal/storage/log"
)

func TestEpochsNeverFall(t *testing.T) {
	take := func(epochs ...kafka.LeaderEpoch) (log.CompactedRange, *metadata.LinkReport) {
		var batches []byte
		for i, epoch := range epochs {
			b := record.NewBuilder()
			b.BaseOffset, b.LeaderEpoch = kafka.Offset(i), epoch
			b.Add(0, nil, nil)
			batches = append(batches, b.Build()...)
		}
		s := &fetchState{partition: &partition{epoch: 100}, lastEpoch: kafka.NoLeaderEpoch}
		return s.take(batches, s.synced)
	}
	r, report := take(-1, 7, -1)
	var got []kafka.LeaderEpoch
	for b, rest, _ := record.Next(r.Batches); b != nil; b, rest, _ = record.Next(rest) {
		got = append(got, b.LeaderEpoch())
	}
	if report != nil || !slices.Equal(got, []kafka.LeaderEpoch{0, 7, 7}) {
		t.Errorf("epochs %v, report %v", got, report)
	}
	if _, report := take(7, 6); report == nil || report.Stop == nil {
		t.Errorf("a falling epoch: %v", report)
	}
	if _, report := take(7, 250); report == nil || *report.SourceEpoch != 250 {
		t.Errorf("an epoch above the leader's: %v", report)
	}
}

// A copy may end with an empty batch, which the source no longer returns once a record follows it.
// The topic need not be compacted: a repair may have emptied the batch.
func TestCopyContinuesAfterEmptyBatch(t *testing.T) {
	b := record.NewBuilder()
	b.LeaderEpoch = 0
	b.Add(0, nil, nil)
	next := record.Batch(b.Build())
	s := &fetchState{partition: &partition{epoch: 100}, end: 1, last: record.AppendEmpty(nil, next)}
	next.SetBaseOffset(1)
	if r, report := s.take(next, s.synced); report != nil || r.Next != 2 {
		t.Errorf("the copy continues at offset %d, report %v", r.Next, report)
	}
}

func TestFetchesFitTheMemoryLimit(t *testing.T) {
	for limit, want := range map[memory.Limit]int32{0: fetchBytesMax, 256 << 20: 2 << 20} {
		f := &Fetcher{s: target.New(target.Options{Memory: limit})}
		s := &session{f: f, epoch: 1, states: map[source.Name]*fetchState{{Topic: "orders"}: nil}}
		f.mu.sessions = map[kafka.BrokerID]*session{1: s, 2: nil}
		if got := s.request().(*kmsg.FetchRequest).MaxBytes; got != want {
			t.Errorf("with a limit of %d bytes, each of two sessions fetches %d, want %d", limit, got, want)
		}
	}
}

func TestSpeedForgetsOldSamples(t *testing.T) {
	var m speedometer
	s := speedSample{at: time.Unix(0, 0)}
	if m.add(s); m.read() != (target.Speed{}) {
		t.Errorf("one sample gives %v", m.read())
	}
	for _, want := range []target.Speed{{Copied: 1000, Growth: 10}, {Copied: 20, Growth: 30}} {
		for range speedSamples {
			s = speedSample{s.at.Add(5 * time.Second), s.copied + 5*want.Copied, s.grown + 5*want.Growth}
			m.add(s)
		}
		if got := m.read(); got != want {
			t.Errorf("%v, want %v", got, want)
		}
	}
}
