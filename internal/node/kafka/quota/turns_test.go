package quota

import (
	"testing"
	"time"

	"chronik/internal/cluster/metadata"
)

func TestTurns(t *testing.T) {
	const s = time.Second
	q := image(t, metadata.ProducerByteRateQuota, map[metadata.QuotaEntity]float64{{User: alice}: 100})
	tracker := New()
	client := tracker.Client(nil, q, "alice", "app")
	var a, b, c Place
	want := func(what string, p *Place, at, wait time.Duration) {
		t.Helper()
		ask := Ask{Resource: Produce, Amount: 1000, Debt: 30 * s}
		if got, _ := tracker.Turn(client, p, ask, start.Add(at)); got != wait {
			t.Errorf("%s: waits for %v, want %v", what, got, wait)
		}
	}
	tracker.Use(client, Produce, 4500, start) // a debt of 35 s
	want("the first", &a, 0, 5*s)
	want("the second", &b, 0, 15*s)
	want("the third", &c, 0, 25*s)
	want("the third, at the turn of the first", &c, 5*s, 20*s)
	want("the first, at its turn", &a, 5*s, 0)
	tracker.Use(client, Produce, 1000, start.Add(5*s))
	want("the first again", &a, 5*s, 30*s)
	b.Leave()
	want("the third, after the second has left", &c, 5*s, 10*s)

	tracker.Use(client, Produce, 6000, start.Add(5*s))
	want("the first, behind the third", &a, 60*s, 25*s)
	want("the first, after the third has stayed away", &a, 65*s, 10*s)
	want("the third, which has lost its place", &c, 65*s, 20*s)
}

// Idle consumers have places too, but use nothing. They must not keep a busy one from the quota.
func TestTurnBehindManyPartialRequests(t *testing.T) {
	q := image(t, metadata.ConsumerByteRateQuota, map[metadata.QuotaEntity]float64{{User: alice}: 100})
	tracker := New()
	client := tracker.Client(nil, q, "alice", "app")
	tracker.Use(client, Fetch, 1000, start)
	ask, places := Ask{Resource: Fetch, Amount: 1e6, Partial: true}, make([]Place, 100)
	for i := range places {
		if wait, _ := tracker.Turn(client, &places[i], ask, start); wait != time.Duration(min(i+1, 2))*time.Second {
			t.Fatalf("request %d waits for %v", i, wait)
		}
	}
	if wait, left := tracker.Turn(client, &places[99], ask, start.Add(3*time.Second)); wait != 0 || left != 200 {
		t.Errorf("the last request waits for %v, and may use %v of 300", wait, left)
	}
}
