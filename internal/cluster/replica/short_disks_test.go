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
// slow, the target of a move, and a node that has just stopped or returned.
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
	now := time.Unix(1_700_000_000, 0)
	return room{
		Partition: m, minInsync: minInsync, demotes: true, now: now,
		disk: func(id kafka.BrokerID) Disk { return Disk{Cramped: is(id, "sf"), Full: is(id, "f")} },
		broker: func(id kafka.BrokerID) *metadata.Broker {
			b := &metadata.Broker{Fenced: is(id, "d"), Demoted: is(id, "w"), Since: now.Add(-rejoinWait)}
			if is(id, "j") {
				b.Since = now.Add(-time.Second)
			}
			return b
		},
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
		{"one is down", "s s d", 2, 1, true},
		{"the one with room restarts", "s dj", 1, 1, false},
		{"it catches up after its restart", "s s oj", 2, 1, false},
		{"it has returned without room", "s osj", 1, 1, true},
		{"a full leader does not wait for it", "f dj", 1, 1, true},
		{"a new node as the target", "s otj", 2, 1, true},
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
		c := newDeleting(t, compat.DeletionCauses.Level)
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
