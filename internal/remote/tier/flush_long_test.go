//go:build integration

package tier

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

// TestPace measures how long the upload of a segment takes.
func TestPace(t *testing.T) {
	const segmentBytes = 32 << 20
	for _, c := range []struct {
		name     string
		traffic  int64
		segments int
		flush    bool
		prepare  func(*Manager)
		rate     float64 // 0: no limit
	}{
		{name: "no producers", segments: 1},
		{name: "slow producers", traffic: 1000, segments: 1, rate: 8 << 20},
		{name: "fast producers", traffic: 12 << 20, segments: 1, rate: 15 << 20},
		{name: "behind slow producers", traffic: 1000, segments: 2, rate: 32 << 20},
		{name: "behind fast producers", traffic: 16 << 20, segments: 2, rate: 48 << 20},
		{name: "flush", traffic: 1000, segments: 1, flush: true, rate: 32 << 20},
		{name: "beside many uploads", traffic: 1000, segments: 1, rate: 32 << 20, prepare: func(m *Manager) { m.uploading.Store(steadyMax) }},
		{name: "beside an urgent upload", traffic: 1000, segments: 1, rate: 32 << 20, prepare: func(m *Manager) { m.rate(true) }},
		{name: "with a second region", traffic: 1000, segments: 1, rate: 32 << 20, prepare: func(m *Manager) {
			c := *m.o.Config.Load()
			c.RegionPublishInterval = time.Second
			m.o.Config.Advance(1, &c)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				defer w.close()
				w.traffic.Store(c.traffic)
				time.Sleep(3*checkInterval - time.Millisecond) // the traffic is known, and the next look is due
				leader := w.leader()
				for range c.segments {
					leader.fill(segmentBytes)
				}
				if c.prepare != nil {
					c.prepare(leader.manager)
				}
				began := time.Now()
				if c.flush {
					w.flush()
				}
				for w.keys() == 0 {
					time.Sleep(10 * time.Millisecond)
				}
				took, want := time.Since(began).Seconds(), 0.0
				if c.rate > 0 {
					want = segmentBytes / c.rate
				}
				if took < want*0.9 || took > want+0.4 { // a flush also waits for the controller
					t.Errorf("the upload took %.2f s, want %.2f s", took, want)
				}
			})
		})
	}
}

// fill commits a closed segment of at least that size on this node alone.
func (n *testNode) fill(bytes int64) {
	n.Local.Reconfigure(log.Config{SegmentBytes: 2 * bytes})
	for range bytes >> 19 {
		b := record.NewBuilder()
		b.Add(time.Now().UnixMilli(), nil, make([]byte, 1<<19))
		_, err := n.Local.Append(b.Build(), 0, record.FromClient)
		must(n.w.t, err)
	}
	must(n.w.t, n.Local.Roll())
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stable = n.LogEnd()
}
