package controller

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// topics creates topics in one command.
func (m *machine) topics(t *testing.T, prefix string, count int, partitions int32) {
	t.Helper()
	var topics []metadata.CreateTopic
	for i := range count {
		topics = append(topics, metadata.CreateTopic{Name: fmt.Sprint(prefix, "-", i), Partitions: partitions, ReplicationFactor: 1})
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for _, r := range m.controller().CreateTopics(ctx, topics, false) {
		if r.Err != nil {
			t.Fatal(r.Err)
		}
	}
}

// TestSnapshotInstallCrashes stops a node at each of its disk operations while it receives a
// snapshot from the leader, as a lagging voter and as a joining node. After a restart it catches
// up.
func TestSnapshotInstallCrashes(t *testing.T) {
	stride := int64(1)
	if testing.Short() {
		stride = 5
	}
	for _, joiner := range []bool{false, true} {
		for step, more := int64(1), true; more; step += stride {
			synctest.Test(t, func(t *testing.T) { more = snapshotInstallCrash(t, joiner, step) })
		}
	}
}

func snapshotInstallCrash(t *testing.T, joiner bool, step int64) (died bool) {
	f := newFleet(t, 3000+uint64(step), 3)
	f.snapshot = 2 << 10
	defer f.close()
	f.startAll()
	f.formed()
	rng := rand.New(rand.NewPCG(uint64(step), 7))
	m := f.machines[2]
	if joiner {
		m = f.add(4, nil, "node1:9291")
	} else {
		m.kill(nil)
	}
	for i := range 30 { // more entries than the others keep
		if err := f.machines[0].create(fmt.Sprint("t-", i), 5*time.Second); err != nil {
			t.Fatal(err)
		}
	}
	f.machines[0].topics(t, "more", 3, 10)
	m.fs.KillAfter(step, rng)
	m.start()
	for range 300 {
		time.Sleep(10 * time.Millisecond)
		if m.died() || m.registered() {
			break
		}
	}
	if died = m.died(); died {
		m.kill(rng)
		m.start()
	} else {
		m.fs.KillAfter(1<<60, rng)
	}
	f.formed()
	f.converged()
	f.oneCluster()
	return died
}

// TestInstallAfterManyStarts: a snapshot is due because of many starts, nothing was applied since
// the last one, and the leader sends another. The node must not write its own, older one after it,
// because it could not start again.
func TestInstallAfterManyStarts(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFleet(t, 91, 3)
		f.snapshot = 8 << 10
		f.sync = 20 * time.Millisecond
		defer f.close()
		f.startAll()
		f.formed()
		f.converged()
		m := f.machines[int(f.leader().id)%3]
		m.inLoop(func(l *loop) { l.snapshot.due = true })
		time.Sleep(3 * time.Second)
		f.net.set(func() { f.net.cut[m.id] = true })
		m.inLoop(func(l *loop) {
			if l.snapshot.index != uint64(l.image.Offset()) {
				t.Errorf("the last snapshot has offset %d, want %d", l.snapshot.index, l.image.Offset())
			}
			l.snapshot.due = true // as after many starts
		})
		leader := f.leader()
		for i := range 300 { // more entries than the others keep
			if err := leader.create(fmt.Sprint("t-", i), 10*time.Second); err != nil {
				t.Fatal(err)
			}
		}
		f.net.set(func() { clear(f.net.cut) })
		f.converged()
		time.Sleep(time.Second)
		m.kill(nil)
		m.start()
		f.formed()
		f.converged()
	})
}

// TestPartsOfDeadSenders: unfinished messages of dead senders do not block others, and are dropped
// when the death is known.
func TestPartsOfDeadSenders(t *testing.T) {
	l := &PeerTransport{}
	l.mu.receiving = map[kafka.BrokerID]*parts{}
	who := func(id kafka.BrokerID) peer.Identity {
		return peer.Identity{Broker: id, Incarnation: [16]byte{byte(id)}}
	}
	begin := func(id kafka.BrokerID) error {
		_, err := l.gather(who(id), &pb.RaftPart{Transfer: 1, Size: 10, Data: []byte("12345")})
		return err
	}
	for id := kafka.BrokerID(1); id <= 2*partsReceiving; id++ {
		if err := begin(id); err != nil {
			t.Fatalf("broker %d: %v", id, err)
		}
		if n := len(l.mu.receiving); n > partsReceiving {
			t.Fatalf("%d unfinished messages", n)
		}
	}
	if whole, err := l.gather(who(2*partsReceiving), &pb.RaftPart{Transfer: 1, Number: 1, Size: 10, Last: true, Data: []byte("67890")}); err != nil || len(whole) != 10 {
		t.Fatal(whole, err)
	}
	if _, err := l.gather(who(1), &pb.RaftPart{Transfer: 1, Number: 1, Size: 10, Last: true, Data: []byte("67890")}); err == nil {
		t.Fatal("a message without its first part was accepted")
	}
	l.onEvent(peer.Event{Kind: peer.Down, Broker: partsReceiving + 1, Identity: who(partsReceiving + 1)})
	if l.mu.receiving[partsReceiving+1] != nil {
		t.Fatal("the unfinished message of a dead process was not dropped")
	}
}
