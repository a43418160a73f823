package replica

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// testSource refuses clients with the error for the image.
type testSource struct{ refusals *map[*metadata.Image]error }

func (testSource) Feeds(*metadata.Image, *metadata.Topic) bool { return true }

func (s testSource) Refusal(img *metadata.Image, _ string) error { return (*s.refusals)[img] }

// Until the next leader epoch, clients get the refusal that the source has for the current image,
// even if the source no longer feeds the topic. From then on, only clients write.
func TestSourceLastsForTheEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := newTestPartition(t, 1)
		fed := p.node.metadata.Image()
		ended, _ := fed.Apply(1, &pb.Entry{})
		refusals := map[*metadata.Image]error{fed: kafka.ErrPolicyViolation, ended: kafka.ErrNotLeaderOrFollower}
		p.setSource(testSource{&refusals})
		apply(t, p, leading(5, 0, 1))
		p.setSource(nil)
		request := AppendRequest{Batches: batch(1), LeaderEpoch: kafka.NoLeaderEpoch}
		for image, want := range refusals {
			p.node.metadata = &testMetadata{image: image}
			if _, err := p.Append(request); !errors.Is(err, want) {
				t.Errorf("append at metadata offset %d: %v, want %v", image.Offset(), err, want)
			}
		}
		apply(t, p, leading(6, 1, 1))
		if _, err := p.Append(request); err != nil {
			t.Errorf("append in the next epoch: %v", err)
		}
		if err := p.Feed(6).Discard(0); !errors.Is(err, kafka.ErrNotLeaderOrFollower) {
			t.Errorf("feed in the next epoch: %v", err)
		}
	})
}

// compactedDisk notes the Deletes of compacted ranges.
type compactedDisk struct {
	*memDisk
	deletes []kafka.Offset
}

func (d *compactedDisk) AppendCompacted(s *log.CompactedRange) (store.Result, error) {
	d.deletes = append(d.deletes, s.Deletes)
	return store.Result{}, nil
}

// The log learns that its source may have removed tombstones, even from batches without gaps.
func TestFeedPassesDeletes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &compactedDisk{memDisk: newMemDisk()}
		p := newPartition(testID, "orders", d, config.Default().Topic, testNode(1))
		p.setSource(testSource{})
		apply(t, p, leading(5, 0, 1))
		err := p.Feed(5).Append(log.CompactedRange{Next: 3, Deletes: 7, Batches: batch(1)})
		if err != nil || !slices.Equal(d.deletes, []kafka.Offset{7, 7}) {
			t.Errorf("the batch and the gap after it were appended with %v, %v", d.deletes, err)
		}
	})
}

// A leader that was replaced before it could remove records keeps those that its successors have
// appended since.
func TestDiscardEndsWithTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newMemDisk()
		p := newPartition(testID, "orders", d, config.Default().Topic, testNode(1))
		p.setSource(testSource{})
		for range 5 {
			if _, err := d.Append(batch(1), 0, 0); err != nil {
				t.Fatal(err)
			}
		}
		begin := func(epoch kafka.LeaderEpoch, leader kafka.BrokerID, reason string, end kafka.Offset) {
			t.Helper()
			m := leading(epoch, kafka.PartitionEpoch(epoch), 1, 2)
			m.Leader, m.History = leader, []metadata.Change{{LeaderEpoch: epoch, Leader: leader, ISR: m.ISR, Cause: &metadata.Cause{Reason: reason}}}
			apply(t, p, m)
			if got := d.LogEnd(); got != end {
				t.Errorf("in leader epoch %d, the log ends at offset %d, want %d", epoch, got, end)
			}
		}
		begin(5, 1, "", 5)
		if err := p.Feed(5).Discard(2); err != nil {
			t.Fatal(err)
		}
		begin(6, 2, "", 5)
		begin(7, 1, "", 5)
		if err := p.Feed(7).Discard(2); err != nil {
			t.Fatal(err)
		}
		begin(8, 1, metadata.DiscardReason, 2)
	})
}

// fullDisk fails the first truncation.
type fullDisk struct {
	*memDisk
	failed bool
}

func (d *fullDisk) Truncate(ctx context.Context, to kafka.Offset) error {
	if !d.failed {
		d.failed = true
		return kafka.ErrKafkaStorageError.With("no space left")
	}
	return d.memDisk.Truncate(ctx, to)
}

// A leader that could not remove the records does so when it tries to lead again: the other
// replicas remove theirs in this epoch.
func TestDiscardAgainAfterAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &fullDisk{memDisk: newMemDisk()}
		p := newPartition(testID, "orders", d, config.Default().Topic, testNode(1))
		p.setSource(testSource{})
		for range 5 {
			if _, err := d.Append(batch(1), 0, 0); err != nil {
				t.Fatal(err)
			}
		}
		apply(t, p, leading(5, 5, 1))
		if err := p.Feed(5).Discard(2); err != nil {
			t.Fatal(err)
		}
		m := leading(6, 6, 1)
		m.History = []metadata.Change{{LeaderEpoch: 6, Leader: 1, ISR: m.ISR, Cause: &metadata.Cause{Reason: metadata.DiscardReason}}}
		if err := p.apply(t.Context(), m); !errors.Is(err, kafka.ErrKafkaStorageError) {
			t.Fatalf("apply: %v", err)
		}
		apply(t, p, m)
		if end := d.LogEnd(); end != 2 {
			t.Errorf("the log ends at offset %d, want 2", end)
		}
	})
}

// guessingDisk has published an end that its files may exceed.
type guessingDisk struct {
	*memDisk
	unknown error
}

func (d *guessingDisk) EndUnknown() error { return d.unknown }

// A mirror starts no epoch in its log, but its followers would still truncate to its end.
func TestMirrorDoesNotLeadFromAGuessedEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &guessingDisk{newMemDisk(), errors.New("only the files tell")}
		p := newPartition(testID, "orders", d, config.Default().Topic, testNode(1))
		p.setSource(testSource{})
		if err := p.apply(t.Context(), leading(5, 0, 1)); !errors.Is(err, d.unknown) || p.mu.role.leads() {
			t.Errorf("leads %v, %v", p.mu.role.leads(), err)
		}
		d.unknown = nil
		if apply(t, p, leading(5, 0, 1)); !p.mu.role.leads() {
			t.Error("it does not lead although its end is known")
		}
	})
}
