package table

import (
	"context"
	"log/slog"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/schema"
)

// TestFollowing: a cluster that follows another one leaves the tables to that one, until it is
// promoted.
func TestFollowing(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, buckettest.NewMem(clock.System{}, 1), 1, nil)
		c.meta.Apply(clustertest.Configured("", map[string]string{metadata.FollowsKey: "other"}))
		n := c.start(1)
		defer n.stop()
		time.Sleep(time.Minute)
		status, err := n.Status(t.Context(), c.meta.Image().Topic("orders"))
		if all := n.Statuses(); len(all) > 0 || err != nil || !strings.Contains(status.Error, "cluster other writes the table") {
			t.Errorf("while the cluster follows another one: %+v; %+v, %v", all, status, err)
		}
		c.meta.Apply(clustertest.Configured("", nil, metadata.FollowsKey))
		time.Sleep(time.Minute)
		if all := n.Statuses(); len(all) != 1 {
			t.Errorf("after the promotion: %+v", all)
		}
	})
}

// brokenLog fails in partition 0, like a library that does not expect what a user has written.
type brokenLog struct{ oldLog }

func (brokenLog) DeletesRemovedBelow(kafka.TopicPartition) (kafka.Offset, error) { return 0, nil }

func (brokenLog) Read(_ context.Context, p kafka.TopicPartition, _ kafka.Offset, _ int, _ func(*record.Record) error) (kafka.Offset, error) {
	if p.Partition == 0 {
		panic("a poisoned record")
	}
	return math.MaxInt64, nil
}

func TestPanicHoldsUpOnePartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Options{NodeID: 1, Log: brokenLog{}, Clock: clock.System{}, Logger: slog.New(slog.DiscardHandler)})
		q := &request{Topic: topicID.Hex(), Directory: "t", Schema: schema.First(), Partitions: []span{{From: kafka.NoOffset}, {Partition: 1, From: kafka.NoOffset}}}
		for range 2 { // it also frees what others need
			a, err := s.answer(testkit.Context(t, time.Minute), q)
			if err != nil {
				t.Fatal(err)
			}
			broken, other := a.Partitions[0], a.Partitions[1]
			if broken.Error != contain.ErrPanic.Error() || broken.From == broken.End || other.Error != "" || other.From != other.End {
				t.Errorf("%+v", a.Partitions)
			}
		}
	})
}
