//go:build integration

package chaos

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	// moveSlowdownMax is the limit of the p99 latency while replicas move at the automatic rate, as
	// a multiple of its value without moves.
	moveSlowdownMax = 1.5
	// movedMegabytes is the default of -stored.
	movedMegabytes = 1000
)

// TestMoves moves a replica of each partition of a topic in each round, while a producer writes to
// another one. Unlike in TestDay, all else stays the same: the nodes, their leaders, and their
// shares of the producer's traffic.
func TestMoves(t *testing.T) {
	if *megabytes == 0 {
		t.Skip("run it with `make moves`")
	}
	d := newDay(t, "", setting{"rebalance.enable", "false"})
	d.start(d.cluster.Member(dayNodes))
	d.cluster.WaitUp(dayNodes)
	d.fill(cmp.Or(*stored, movedMegabytes))
	var all slowdowns
	d.produce(func() {
		for range *rounds {
			d.phase("replicas move", d.moveStored)
			d.phase(calmPhase, d.wait)
		}
	}, &all)
	all.judge(t, moveSlowdownMax)
}

// moveStored replaces the last replica of each partition with the node that has none, and waits
// until the old ones are freed.
func (d *day) moveStored() {
	topics, err := d.admin.ListTopics(d.t.Context(), storedTopic)
	if err != nil {
		d.t.Fatal(err)
	}
	var moves kadm.AlterPartitionAssignmentsReq
	for _, p := range topics[storedTopic].Partitions {
		for id := int32(1); id <= dayNodes; id++ {
			if !slices.Contains(p.Replicas, id) {
				moves.Assign(storedTopic, p.Partition, []int32{p.Replicas[0], p.Replicas[1], id})
			}
		}
	}
	if len(moves[storedTopic]) != dayPartitions {
		d.t.Fatalf("%d partitions can move, want %d", len(moves[storedTopic]), dayPartitions)
	}
	results, err := d.admin.AlterPartitionAssignments(d.t.Context(), moves)
	if err = cmp.Or(err, results.Error()); err != nil {
		d.t.Fatal(err)
	}
	d.whole(true)
	time.Sleep(time.Second) // until the nodes have deleted the old replicas
	for _, m := range d.members() {
		d.awaitFreed(m)
	}
}
