package replica

import (
	"bytes"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/storage/log"
	"chronik/internal/testing/peertest"
)

// TestGapIsNotCopiedWhileAnotherHasRecords: broker 2 answers first, but has a hole.
func TestGapIsNotCopiedWhileAnotherHasRecords(t *testing.T) {
	for _, third := range []string{"complete", "compacted"} {
		synctest.Test(t, func(t *testing.T) {
			topic := smallSegments()
			topic.CleanupPolicy = config.CleanupPolicy{Compact: true}
			c := newCompared(t, topic, dense(0, 200), dense(0, 70), dense(0, 70))
			c.atLevel()
			for i, resume := range []kafka.Offset{90, map[string]kafka.Offset{"complete": 70, "compacted": 71}[third]} {
				if _, err := c.disks[i+1].AppendCompacted(&log.CompactedRange{From: 70, Next: 200, Batches: slices.Concat(dense(resume, 200)...)}); err != nil {
					t.Fatal(err)
				}
			}
			c.reopen(0, func() {
				second := c.segment(0, 1)
				c.remove(0, func(name string) bool { return name == second })
			})
			c.repair(0)
			piece, err := c.parts[0].readPiece(71, 90, mendBytesMax)
			if err != nil || !bytes.Equal(piece.Batches, slices.Concat(dense(71, 90)...)) {
				t.Errorf("broker 3 is %s: %d bytes, %v\n%s", third, len(piece.Batches), err, &c.lines)
			}
		})
	}
}

// withoutEpochs returns three replicas. The first has lost all its files, and its last leader epoch
// has no records, so that nothing is left to compare with the others.
func withoutEpochs(t *testing.T, first, second, third []record.Batch) *compared {
	c := newCompared(t, smallSegments(), first, second, third)
	c.atLevel()
	c.reopen(0, func() { c.remove(0, allFiles) })
	return c
}

// inEpochs returns 300 batches, of which those from offset 100 on are in the given leader epoch.
func inEpochs(later kafka.LeaderEpoch) (all []record.Batch) {
	for i := range kafka.Offset(300) {
		all = append(all, numbered(i, later*kafka.LeaderEpoch(min(i/100, 1)), 1, "v"))
	}
	return all
}

// TestCandidateSuppliesRecordsAlone: an eligible replica has all committed records, so nobody needs
// to confirm them. One that has crashed since is not taken at its word.
func TestCandidateSuppliesRecordsAlone(t *testing.T) {
	for _, crashed := range [][]kafka.BrokerID{nil, {2}} {
		synctest.Test(t, func(t *testing.T) {
			c := withoutEpochs(t, inEpochs(1), inEpochs(1), inEpochs(1))
			apply(t, c.parts[0], &metadata.Partition{
				Replicas: []kafka.BrokerID{1, 2, 3}, ELR: []kafka.BrokerID{1, 2}, LastKnownELR: crashed,
				Leader: kafka.NoLeader, LeaderEpoch: 10, PartitionEpoch: 3,
			})
			c.down[3] = true
			if c.repair(0); c.parts[0].Audit().Repairing != (crashed != nil) {
				t.Errorf("crashed %v: %+v\n%s", crashed, c.parts[0].Audit(), &c.lines)
			}
		})
	}
}

// TestLackOfRecordsIsNoConsent: broker 3 has lost its records, too, but knows that broker 2's are
// of an earlier leader epoch.
func TestLackOfRecordsIsNoConsent(t *testing.T) {
	for epoch, repaired := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := withoutEpochs(t, inEpochs(1), inEpochs(kafka.LeaderEpoch(epoch)), inEpochs(1))
			c.reopen(2, func() { c.remove(2, func(name string) bool { return path.Ext(name) == ".log" }) })
			c.repair(0)
			if c.parts[0].Audit().Repairing == repaired || !repaired && !strings.Contains(c.lines.String(), "broker 3 has another one") {
				t.Errorf("broker 2 has epoch %d: %+v\n%s", epoch, c.parts[0].Audit(), &c.lines)
			}
		})
	}
}

// TestCutOffAnswerIsNoLack: a replica that lacks a record is taken at its word, and one whose
// answer is cut off must not be.
func TestCutOffAnswerIsNoLack(t *testing.T) {
	for _, policy := range []config.CleanupPolicy{{Delete: true}, {Compact: true}} {
		synctest.Test(t, func(t *testing.T) {
			topic := smallSegments()
			topic.CleanupPolicy = policy
			c := newCompared(t, topic, dense(0, 5), dense(0, 5))
			c.atLevel()
			p := c.parts[0]
			peers := p.node.peers.(*peertest.Endpoint)
			send := peers.Send
			peers.Send = func(ctx context.Context, to kafka.BrokerID, m peer.Method, request []byte) ([]byte, error) {
				answer, err := send(ctx, to, m, request)
				return answer[:len(answer)-1], err
			}
			l, err := p.disk.Log()
			if err != nil {
				t.Fatal(err)
			}
			copier := copier{p: p, ctx: t.Context(), log: l}
			if piece, err := copier.fetch(2, 4, 5); !errors.Is(err, record.ErrPartial) {
				t.Errorf("with %+v: %+v, %v", policy, piece, err)
			}
			if p.noneHas(t.Context(), []kafka.BrokerID{2}, log.Damage{First: 4, End: 5}) {
				t.Errorf("with %+v: the range counts as a gap", policy)
			}
		})
	}
}
