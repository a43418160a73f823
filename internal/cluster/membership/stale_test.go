package membership

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/cluster/metadata"
)

func TestStaleASecondAfterTheLease(t *testing.T) {
	during(t, func(t *testing.T) {
		f := newFake(1, 2)
		a, stop := agent(t, f, nil)
		defer stop()
		synctest.Wait()
		f.set(func() { f.lost = true })
		time.Sleep(2900 * time.Millisecond)
		if a.LeaseValid() || a.Stale() {
			t.Errorf("during an election: lease %v, stale %v", a.LeaseValid(), a.Stale())
		}
		time.Sleep(100 * time.Millisecond)
		if !a.Stale() {
			t.Error("not stale")
		}
		f.set(func() { f.lost = false })
		f.set(func() { f.fenced = true })
		time.Sleep(3 * time.Second)
		if a.Stale() {
			t.Error("a fenced broker with current metadata is stale")
		}
	})
}

func TestYieldEndsTheLeaseAtOnce(t *testing.T) {
	during(t, func(t *testing.T) {
		f := newFake(1, 2)
		a, stop := agent(t, f, nil)
		defer stop()
		synctest.Wait()
		f.set(func() { f.yield = true })
		a.Changed()
		synctest.Wait()
		f.mu.Lock()
		defer f.mu.Unlock()
		if len(f.beats) != 3 || f.beats[1].Lease != metadata.LeaseHeld || f.beats[2].Lease != metadata.LeaseMissing {
			t.Errorf("heartbeats %+v", f.beats)
		}
	})
}
