package quota

import (
	"fmt"
	"math"
	"net/netip"
	"testing"
	"time"

	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// image returns metadata with quotas of a key.
func image(t *testing.T, key string, quotas map[metadata.QuotaEntity]float64) *metadata.Quotas {
	t.Helper()
	img := metadata.Empty()
	for e, value := range quotas {
		img, _ = img.Apply(img.Offset()+1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_QuotaChanged{QuotaChanged: metadata.QuotaMessage(e, map[string]*float64{key: &value})}}}})
	}
	return img.Quotas()
}

var (
	alice    = metadata.QuotaPart{Name: "alice"}
	eachName = metadata.QuotaPart{Default: true}
	start    = time.Unix(1_000_000, 0)
)

// A client that pauses as told uses its quota, however large its requests are.
func TestRate(t *testing.T) {
	const rate = 1000
	q := image(t, metadata.ProducerByteRateQuota, map[metadata.QuotaEntity]float64{{User: alice}: rate})
	for _, size := range []float64{10, 999, 5000, 70_000} {
		tracker, now, used := New(), start, 0.0
		var c *Client
		for now.Sub(start) < 1000*time.Second {
			c = tracker.Client(c, q, "alice", "app")
			used += size
			now = now.Add(time.Millisecond).Add(tracker.Use(c, Produce, size, now))
		}
		if got := used / now.Sub(start).Seconds(); math.Abs(got-rate) > rate*0.1 {
			t.Errorf("requests of %v bytes: %.0f bytes per second, want %d", size, got, rate)
		}
	}
}

func TestPauses(t *testing.T) {
	q := image(t, metadata.ConsumerByteRateQuota, map[metadata.QuotaEntity]float64{{User: alice}: 100})
	tracker := New()
	c := tracker.Client(nil, q, "alice", "app")
	now := start
	if p := tracker.Use(c, Fetch, 1000, now); p != 0 || tracker.left(&c.limits[Fetch], now) != 0 {
		t.Errorf("ten seconds' quota at once: pause of %v", p)
	}
	if p := tracker.Use(c, Fetch, 200, now); p != 2*time.Second {
		t.Errorf("pause of %v, want 2s", p)
	}
	if p := tracker.Use(c, Produce, 1e9, now); p != 0 {
		t.Errorf("pause of %v without a quota", p)
	}
	now = now.Add(12 * time.Second)
	if left := tracker.left(&c.limits[Fetch], now); left != 1000 {
		t.Errorf("%v bytes left after 11 s, want 1000", left)
	}
	if p := tracker.Use(c, Fetch, math.MaxFloat64, now); p != pauseMax {
		t.Errorf("pause of %v", p)
	}
}

// A quota for each name is not shared between names; a quota of a user is shared by its client IDs.
func TestSharedQuotas(t *testing.T) {
	for _, c := range []struct {
		quota  metadata.QuotaEntity
		other  [2]string // of the client alice/app
		shared bool
	}{
		{metadata.QuotaEntity{User: alice}, [2]string{"alice", "other"}, true},
		{metadata.QuotaEntity{User: eachName}, [2]string{"alice", "other"}, true},
		{metadata.QuotaEntity{User: eachName}, [2]string{"bob", "app"}, false},
		{metadata.QuotaEntity{ClientID: eachName}, [2]string{"bob", "app"}, true},
		{metadata.QuotaEntity{ClientID: eachName}, [2]string{"alice", "other"}, false},
		{metadata.QuotaEntity{User: alice, ClientID: eachName}, [2]string{"alice", "other"}, false},
	} {
		q := image(t, metadata.ProducerByteRateQuota, map[metadata.QuotaEntity]float64{c.quota: 1})
		tracker := New()
		tracker.Use(tracker.Client(nil, q, "alice", "app"), Produce, 100, start)
		other := tracker.Client(nil, q, c.other[0], c.other[1])
		if got := tracker.Use(other, Produce, 1, start) > 0; !other.Limited(Produce) || got != c.shared {
			t.Errorf("%s: shared with %v: %v, want %v", c.quota, c.other, got, c.shared)
		}
	}
}

// Clients cannot make a node remember any number of client IDs, and those in use keep their
// measurement.
func TestForgottenClients(t *testing.T) {
	q := image(t, metadata.ProducerByteRateQuota, map[metadata.QuotaEntity]float64{{ClientID: eachName}: 1})
	tracker, now := New(), start
	steady := tracker.Client(nil, q, "alice", "steady")
	idle := tracker.Client(nil, q, "alice", "idle")
	tracker.Use(idle, Produce, 100, now)
	for i := range 20 * usagesMin {
		now = now.Add(10 * time.Millisecond)
		if p := tracker.Use(steady, Produce, 1, now); i > 100 && p == 0 {
			t.Fatalf("measurement lost after %d clients", i)
		}
		tracker.Use(tracker.Client(nil, q, "alice", fmt.Sprint(i)), Produce, 1, now)
	}
	if n := len(tracker.mu.usages); n > 5*usagesMin {
		t.Errorf("%d clients remembered", n)
	}
	if p := tracker.Use(idle, Produce, 20, now); p < 9*time.Second || p > 10*time.Second {
		t.Errorf("a client that was forgotten pauses for %v", p)
	}
	if tracker.Use(tracker.Client(nil, q, "alice", "idle"), Produce, 0, now) == 0 {
		t.Error("two measurements of one client")
	}
}

func TestConnections(t *testing.T) {
	ip := netip.MustParseAddr("10.0.0.1")
	q := image(t, metadata.ConnectionCreationRateQuota, map[metadata.QuotaEntity]float64{{IP: eachName}: 2, {IP: metadata.QuotaPart{Name: "10.0.0.2"}}: 4})
	tracker := New()
	count := func(ip netip.Addr, now time.Time) (n int) {
		for range 100 {
			if tracker.Admit(q, ip, now) {
				n++
			}
		}
		return n
	}
	if n := count(ip, start); n != 20 {
		t.Errorf("%d connections at once, want those of ten seconds, 20", n)
	}
	if n := count(ip.Next(), start); n != 40 {
		t.Errorf("%d connections of an address with its own quota, want 40", n)
	}
	if n := count(ip, start.Add(11*time.Second)); n != 20 {
		t.Errorf("%d connections later, want 20: refused ones must not count", n)
	}
	if !tracker.Admit(nil, ip, start) {
		t.Error("refused without quotas")
	}
	now := start
	for range 1000 {
		now = now.Add(tracker.Accepted(5, now))
	}
	if took := now.Sub(start); took < 180*time.Second || took > 220*time.Second {
		t.Errorf("1000 connections at a rate of 5 took %v", took)
	}
}

func TestQuotaOfLocalhost(t *testing.T) {
	v4, v6 := netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()
	named := func(ip netip.Addr) metadata.QuotaEntity {
		return metadata.QuotaEntity{IP: metadata.QuotaPart{Name: ip.String()}}
	}
	for what, row := range map[string]struct {
		rates          map[metadata.QuotaEntity]float64
		wantV6, wantV4 int
	}{
		"127.0.0.1 covers ::1":    {map[metadata.QuotaEntity]float64{named(v4): 2, {IP: eachName}: 5}, 20, 0},
		"::1 has its own quota":   {map[metadata.QuotaEntity]float64{named(v4): 2, named(v6): 3}, 30, 20},
		"::1 covers no other":     {map[metadata.QuotaEntity]float64{named(v6): 3}, 30, 100},
		"the default counts each": {map[metadata.QuotaEntity]float64{{IP: eachName}: 5}, 50, 50},
	} {
		q, tracker := image(t, metadata.ConnectionCreationRateQuota, row.rates), New()
		admitted := map[netip.Addr]int{}
		for _, ip := range []netip.Addr{v6, v4} {
			for range 100 {
				if tracker.Admit(q, ip, start) {
					admitted[ip]++
				}
			}
		}
		if admitted[v6] != row.wantV6 || admitted[v4] != row.wantV4 {
			t.Errorf("%s: admitted %v", what, admitted)
		}
	}
}
