package decide

import (
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
)

func TestDemotionRemembersShorterStalls(t *testing.T) {
	var p process
	began := time.Unix(1_700_000_000, 0)
	p.noteStall(began, 3*time.Second)
	p.noteStall(began.Add(2*time.Second), 2*time.Second)
	p.noteStall(began.Add(3*time.Second), 0)
	for after, want := range map[time.Duration]time.Duration{3: 3, 4: 2, 6: 0} {
		if got := p.longestStall(began.Add(after * time.Second)); got != want*time.Second {
			t.Errorf("after %d s, the longest stall is %v, want %d s", after, got, want)
		}
	}
}

func TestDemotionIsQuickForAVerySlowDisk(t *testing.T) {
	for age, want := range map[time.Duration]faults{0: nil, time.Second: {2: metadata.FaultDiskSlow}} {
		w := newWard(t, 3, compat.Newest)
		w.run(4*time.Second, reports{2: func(hb *metadata.Heartbeat) {
			hb.DiskLatency = time.Second
			hb.SyncAge = age
		}})
		w.want("in a call for "+age.String(), want)
	}
}

func TestDemotionOfTheControllerNeedsMoreThanOneReport(t *testing.T) {
	w := newWard(t, 3, compat.Newest)
	w.run(500*time.Millisecond, reports{3: misses(1)})
	if why := w.v.HandOver(w.now, w.s.Image, 3, 0); why != "" {
		t.Errorf("the controller hands over after the first report of a broken link: %s", why)
	}
}
