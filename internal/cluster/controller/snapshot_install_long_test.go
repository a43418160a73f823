//go:build integration

package controller

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/cluster/controller/transport"
)

// TestLargeSnapshot: an image of several parts reaches a joining node, without delaying heartbeats.
func TestLargeSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 31, 3)
		f.net.delay = 20 * time.Millisecond
		f.net.loss = 0.02
		defer f.close()
		f.startAll()
		f.formed()
		for i := range 4 {
			f.machines[0].topics(t, fmt.Sprint("large-", i), 10, 500)
		}
		leader, term := f.leader(), uint64(0)
		if size := len(leader.controller().Image().EncodeSnapshot()); size < 3*transport.PartBytes {
			t.Fatalf("the image has only %d bytes", size)
		}
		leader.controller().inbox.Post(func() { term = leader.controller().loop.leading })
		f.add(4, nil, "node2:9291").start()
		f.formed()
		f.converged()
		f.machines[3].kill(nil)
		f.machines[3].wipe()
		f.machines[3].start()
		f.formed()
		f.converged()
		now := uint64(0)
		done := make(chan struct{})
		leader.controller().inbox.Post(func() { now = leader.controller().loop.leading; close(done) })
		<-done
		if now != term {
			t.Fatalf("the leadership changed from term %d to %d", term, now)
		}
	})
}
