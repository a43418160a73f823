package txn

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// wantFencings checks what the coordinator knows of the ID "a", and what its successor would know.
func (r *rig) wantFencings(want string) {
	r.t.Helper()
	for name, m := range map[string]*Machine{"coordinator": r.m, "successor": r.replayed()} {
		d, err := m.Describe("a")
		r.must(err)
		var got []string
		if d.Fencings.Replaced > 0 {
			got = append(got, "replaced")
		}
		if timeout := d.Fencings.Timeout; timeout != nil {
			got = append(got, fmt.Sprintf("timeout after %d", timeout.After))
			if timeout.AfterOffsets {
				got = append(got, "with offsets")
			}
		}
		if d.TimedOut() {
			got = append(got, "unused since")
		}
		if text := strings.Join(got, ", "); text != want {
			r.t.Errorf("the %s knows %q, want %q", name, text, want)
		}
	}
}

func TestTimeoutIsToldFromNewerProducer(t *testing.T) {
	for _, v := range []Version{V1, V2} {
		r := newRig(t)
		p := r.mustInit("a")
		r.must(r.add("a", p, v, 0))
		r.Advance(59*time.Second, r.do)
		p, err := r.end("a", p, v, false)
		r.must(err)
		r.Advance(time.Hour, r.do) // the markers take long
		r.mark()
		p, err = r.init("a", p)
		r.must(err)
		r.wantFencings("")

		r.must(r.add("a", p, v, 0))
		r.Advance(time.Minute, r.do)
		r.mark()
		r.wantFencings("timeout after 60000, unused since")

		p = r.mustInit("a")
		r.wantFencings("replaced, timeout after 60000")
		r.must(r.add("a", p, v, 0))
		_, err = r.end("a", p, v, false)
		r.must(err)
		r.mark()
		r.wantFencings("replaced, timeout after 60000")
	}
}

func TestTimeoutAfterOffsets(t *testing.T) {
	r := newRig(t)
	add := &Add{ID: "a", Producer: r.mustInit("a"), Version: V1, Topics: []Topic{{kafka.OffsetsTopic, []int32{0}}}}
	_, err := result(r, func(tx *coordinator.Tx, p *coordinator.Promise[struct{}]) { r.m.Add(tx, add, p) })
	r.must(err)
	r.Advance(time.Minute, r.do)
	r.wantFencings("timeout after 60000, with offsets, unused since")
}

func TestTimeoutsAreCountedAndRarelyLogged(t *testing.T) {
	r := newRig(t)
	var log strings.Builder
	r.m.logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	for range 2 {
		for _, id := range []string{"a", "b", "c"} {
			r.must(r.add(id, r.mustInit(id), V1, 0))
		}
		r.Advance(time.Minute+clock.LogPause, r.do)
		r.mark()
	}
	text := log.String()
	if strings.Count(text, "transaction timed out") != 2 || !strings.Contains(text, "suppressed=2") {
		t.Errorf("the log has:\n%s", text)
	}
	if n := r.m.timeouts.count.Load(); n != 6 {
		t.Errorf("%d timeouts were counted, want 6", n)
	}
}
