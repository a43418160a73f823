package controller

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/cluster/metadata"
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
