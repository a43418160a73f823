//go:build integration

package controller

import (
	"math/rand/v2"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/testkit"
)

// TestOneLeader: whatever is cut off, delayed and dropped, no two brokers have a valid lease for
// one partition at a time. Afterwards all replicas are in sync again.
func TestOneLeader(t *testing.T) {
	moves := 0
	for seed := range testkit.Seeds(t, 5, 1) {
		bubble(t, func(t *testing.T) {
			size := 3 + 2*int(seed%2)
			l := newAgentFleet(t, seed, size, 2*time.Second)
			defer l.close()
			l.net.delay = 50 * time.Millisecond
			l.startAll()
			l.formed()
			l.topic("t", 5, 3)
			stop, settle := l.watch("t", 5), l.readmit("t")
			rng := rand.New(rand.NewPCG(seed, 99))
			for range 25 {
				l.net.set(func() { l.disturb(rng) })
				time.Sleep(time.Second + time.Duration(rng.Int64N(int64(4*time.Second))))
				l.net.set(func() {
					clear(l.net.cut)
					clear(l.net.oneWay)
					l.net.loss = 0
				})
				time.Sleep(time.Duration(rng.Int64N(int64(3 * time.Second))))
			}
			l.formed()
			l.eventually("all replicas in sync", 10*time.Second, func() bool {
				for p := range l.image().Topic("t").Partitions.All() {
					if p.Leader == kafka.NoLeader || len(p.ISR) < 3 {
						return false
					}
				}
				return true
			})
			settle()
			for p := range l.image().Topic("t").Partitions.All() {
				moves += int(p.LeaderEpoch)
			}
			if broken := stop(); broken != nil {
				t.Errorf("seed %d: %v", seed, broken)
			}
		})
	}
	t.Logf("%d changes of leaders", moves)
}

// TestDeathWithTenThousandPartitions: one entry of a megabyte changes all leaders, without long
// delays in the other nodes' loops.
func TestDeathWithTenThousandPartitions(t *testing.T) {
	withAgents(t, 37, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		l.topic("t", 10_000, 3)
		l.converged()
		victim := l.leader()
		began, offset := time.Now(), l.image().Offset()
		victim.kill(nil)
		l.eventually("leaders on other brokers", 10*time.Second, func() bool { return l.moved(victim.id, "t") })
		b := l.image().Broker(victim.id)
		if took := b.Since.Sub(began); took > 100*time.Millisecond {
			t.Errorf("fenced after %v", took)
		}
		if b.StateOffset > offset+4 { // the new leader's first entry, membership changes, the fence
			t.Errorf("fenced at offset %d, after offset %d", b.StateOffset, offset)
		}
		victim.start()
		l.formed()
		l.converged()
	})
}
