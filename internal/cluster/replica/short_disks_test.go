package replica

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/reclaim"
)

// roomOf describes the replicas 1, 2 and so on by a word each; 1 leads. The letters stand for a
// short or a full disk, a replica outside the ISR, a node that is down, one that is demoted as
// slow, and the target of a move.
func roomOf(replicas string, minInsync int) room {
	words := strings.Fields(replicas)
	is := func(id kafka.BrokerID, letters string) bool { return strings.ContainsAny(words[id-1], letters) }
	m, move := &metadata.Partition{Leader: 1}, &metadata.Reassignment{}
	for i := range words {
		id := kafka.BrokerID(i + 1)
		m.Replicas = append(m.Replicas, id)
		if !is(id, "od") {
			m.ISR = append(m.ISR, id)
		}
		if is(id, "t") {
			m.Reassignment = move
		} else {
			move.Original = append(move.Original, id)
		}
	}
	move.Target = m.Replicas
	return room{
		Partition: m, minInsync: minInsync, demotes: true,
		disk: func(id kafka.BrokerID) Disk { return Disk{Cramped: is(id, "sf"), Full: is(id, "f")} },
		broker: func(id kafka.BrokerID) *metadata.Broker {
			return &metadata.Broker{Fenced: is(id, "d"), Demoted: is(id, "w")}
		},
	}
}

// While a replica with room is away, a disk is needed only if it is full, and then whenever
// producers have no other.
func TestAwayReplicaWithRoomDelaysDeletion(t *testing.T) {
	states := []string{"-", "s", "f", "o", "os", "of", "d"}
	for n := range 3 * len(states) * 2 * 3 {
		words := []string{states[n%3], states[n/3%len(states)], []string{"o", "d"}[n/21%2]}
		minInsync := 1 + n/42
		r := roomOf(strings.Join(words, " "), minInsync)
		writing := 0
		for _, id := range r.ISR {
			if !r.disk(id).Full {
				writing++
			}
		}
		for id := kafka.BrokerID(1); id <= 2; id++ {
			disk := r.disk(id)
			if want := disk.Full && writing < minInsync; disk.Cramped && r.dependsOn(id, disk.Full) != want {
				t.Errorf("%v with min.insync.replicas=%d: disk %d is needed: %v", words, minInsync, id, !want)
			}
		}
	}
}

func TestWhichDiskProducersDependOn(t *testing.T) {
	for _, c := range []struct {
		name, replicas string
		minInsync      int
		disk           kafka.BrokerID
		want           bool
	}{
		{"all are short", "s s s", 2, 1, true},
		{"then only the leader deletes", "s s s", 2, 2, false},
		{"one has room", "s s -", 2, 1, false},
		{"one is down", "s s d", 2, 1, false},
		{"and the leader is full", "f s d", 2, 1, true},
		{"or the follower", "s f d", 2, 2, true},
		{"which is not needed", "s f d", 1, 2, false},
		{"a full leader hands over to a short one", "f s d", 1, 1, false},
		{"the one with room restarts", "s d", 1, 1, false},
		{"it catches up after its restart", "s s o", 2, 1, false},
		{"it has returned without room", "s os", 1, 1, true},
		{"a full leader does not wait for it", "f d", 1, 1, true},
		{"a single replica", "s", 2, 1, true},
		{"it moves to an empty disk", "s ot", 2, 1, true},
		{"a full leader hands over", "f - -", 2, 1, false},
		{"a full leader without a successor", "f o o", 1, 1, true},
		{"a full leader beside a slow node", "f w", 1, 1, true},
		{"a full leader that the ISR needs", "f - of", 2, 1, true},
		{"a full follower that is not needed", "- - f", 2, 3, false},
		{"nor beside short ones", "s s f", 2, 3, false},
		{"nor outside the ISR", "- - of", 2, 3, false},
		{"nor with a minimum of one", "- f f", 1, 2, false},
		{"two full followers", "- f of", 2, 2, true},
		{"the one that has left the ISR", "- f of", 2, 3, true},
		{"a full follower, and one that is down", "- d of", 2, 3, true},
		{"a short follower, and one that is down", "- d s", 2, 3, false},
		{"all replicas are needed", "- f", 3, 2, true},
		{"a target does not stand in", "- f t", 2, 2, true},
		{"a full target", "- d oft", 2, 3, false},
		{"no replica", "- d", 2, 3, false},
	} {
		r := roomOf(c.replicas, c.minInsync)
		full := int(c.disk) > len(r.Replicas) || r.disk(c.disk).Full
		if got := r.dependsOn(c.disk, full); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
	stays := roomOf("f - -", 2)
	stays.demotes = false
	if !stays.dependsOn(1, true) {
		t.Error("producers do not depend on a full leader that is never demoted")
	}
}

func TestSpaceRequestEncoding(t *testing.T) {
	for _, dryRun := range []bool{false, true} {
		q := spaceRequest{leadership{testID, 7}, reclaim.Request{Below: 1 << 40, DryRun: dryRun}}
		if got, err := decodeSpaceRequest(q.encode()); err != nil || got != q {
			t.Errorf("%+v becomes %+v, %v", q, got, err)
		}
		if _, err := decodeSpaceRequest(q.encode()[1:]); err == nil {
			t.Error("a request that lacks a byte is accepted")
		}
	}
}

func TestRecordOfDeletionWaitsForAnExhaustedDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDeleting(t, compat.Floor)
		exhausted := kafka.BrokerID(1)
		c.node(1).node.disks = func(id kafka.BrokerID) Disk { return Disk{Exhausted: id == exhausted} }
		retry := func() {
			time.Sleep(retriedWithin)
			synctest.Wait()
			c.settle()
		}
		for _, exhausted = range []kafka.BrokerID{1, 2, 3} {
			c.expire(kafka.Offset(2 * exhausted))
			c.settle()
			retry()
			if c.recorded > 0 {
				t.Fatalf("recorded while disk %d is exhausted", exhausted)
			}
		}
		exhausted = 0
		retry()
		if all := c.meta.Deletions; c.meta.Deleted.Offset != 6 || len(all) != 1 || all[0].End != 6 {
			t.Errorf("afterwards, the metadata have %+v and %+v", c.meta.Deleted, all)
		}
	})
}
