package fate

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

const (
	mib   = 1 << 20
	least = 100 * mib
)

var (
	leader, follower = View{Node: 1, Leads: true}, View{Node: 2}
	forever          = Settings{Delete: true, Retention: Unlimited, RetentionBytes: Unlimited}
)

func keeping(age time.Duration) Settings {
	return Settings{Delete: true, Retention: age, RetentionBytes: Unlimited}
}

// tenHours returns a log on the nodes 1 and 2, with a record of 1 MiB for each of ten hours.
func tenHours(s Settings) *Log {
	l := New(5*time.Minute, Space{LeastFree: least, EarlyAge: time.Hour})
	g := l.AddLog(Shape{Name: "t", Replicas: []int{1, 2}, SegmentBytes: 2 * mib}, s)
	for i := range 10 {
		age := time.Duration(9-i)*time.Hour + 30*time.Minute
		g.Acknowledge(g.Send(fmt.Sprint(i), mib, time.Now().Add(-age)), int64(i))
	}
	return g
}

func change(g *Log, s Settings) {
	g.Request(s)
	g.Confirm()
}

func shortBy(g *Log, bytes int64, nodes ...int) {
	for _, node := range nodes {
		g.ledger.Measure(node, shortAt*least-bytes, 0)
	}
}

// TestStarts gives the lowest and the highest start that a replica may have after some events.
func TestStarts(t *testing.T) {
	compacted := Settings{Compact: true, Retention: time.Hour, RetentionBytes: Unlimited}
	both := compacted
	both.Delete = true
	var pause time.Duration // after the events of a case
	wait := func(d time.Duration) { pause = d }
	for _, c := range []struct {
		name      string
		settings  Settings
		events    func(*Log)
		view      View
		low, high int64
	}{
		{"nothing", forever, func(*Log) {}, leader, 0, 0},
		{"an unanswered deletion", forever, func(g *Log) { g.RequestDeletion(4) }, leader, 0, 4},
		{"a deletion", forever, func(g *Log) { g.RequestDeletion(4); g.ConfirmDeletion(4) }, leader, 4, 4},
		{"a deletion in a compacted topic", compacted, func(g *Log) { g.RequestDeletion(4) }, leader, 0, 0},
		{"a limit just lowered", forever, func(g *Log) { change(g, keeping(3*time.Hour)) }, leader, 0, 7},
		{"a lowered limit", forever, func(g *Log) {
			change(g, keeping(3*time.Hour))
			wait(Patience)
		}, leader, 7, 7},
		{"a limit raised again", forever, func(g *Log) {
			change(g, keeping(3*time.Hour))
			change(g, forever)
			wait(time.Hour)
		}, leader, 0, 7},
		{"a purge that consumers have seen", forever, func(g *Log) {
			change(g, keeping(3*time.Hour))
			g.SeenGone(7)
			change(g, forever)
		}, leader, 7, 7},
		{"a regular check", keeping(3 * time.Hour), func(g *Log) { wait(6 * time.Minute) }, leader, 5, 7},
		{"a brief policy", compacted, func(g *Log) { change(g, both); wait(3 * time.Second) }, leader, 0, 0},
		{"a lasting policy", compacted, func(g *Log) { change(g, both); wait(briefly) }, leader, 0, 9},
		{"a limit just inherited", forever, func(g *Log) { g.RequestDefaults(keeping(time.Hour)) }, leader, 0, 0},
		{"an inherited limit", forever, func(g *Log) {
			g.RequestDefaults(keeping(time.Hour))
			g.Confirm()
			wait(Patience)
		}, leader, 0, 9},
		{"a new policy with a lower size", compacted, func(g *Log) {
			change(g, Settings{Delete: true, Retention: time.Hour, RetentionBytes: 100 * mib})
		}, leader, 0, 0},
		{"a hold", forever, func(g *Log) { g.Hold(2); change(g, keeping(time.Hour)); wait(Patience) }, leader, 2, 2},
		{"a size despite a hold", forever, func(g *Log) {
			g.Hold(2)
			change(g, Settings{Delete: true, Retention: Unlimited, RetentionBytes: 3 * mib})
			wait(Patience)
		}, leader, 6, 8},
		{"another's short disk", forever, func(g *Log) { shortBy(g, mib, 1) }, follower, 0, 0},
		{"the leader's short disk", forever, func(g *Log) { shortBy(g, mib, 1) }, leader, 0, 0},
		{"all disks short", forever, func(g *Log) { shortBy(g, mib, 1, 2) }, leader, 0, 3},
		{"all disks very short", forever, func(g *Log) { shortBy(g, 50*mib, 1, 2) }, leader, 0, 9},
		{"its own short disk", forever, func(g *Log) { shortBy(g, mib, 2) }, follower, 0, 0},
		{"the only in-sync disk", forever, func(g *Log) { g.SeenAway(2); shortBy(g, mib, 1) }, leader, 0, 0},
		{"the only in-sync disk, full", forever, func(g *Log) { g.SeenAway(2); shortBy(g, 3*least, 1) }, leader, 0, 9},
		{"a full disk that is not needed", forever, func(g *Log) { shortBy(g, 3*least, 2) }, leader, 0, 0},
		{"a full disk that is needed", forever, func(g *Log) {
			g.MinInsync = 2
			shortBy(g, 3*least, 2)
		}, leader, 0, 9},
		{"a short disk that is needed", forever, func(g *Log) { g.MinInsync = 2; shortBy(g, mib, 2) }, leader, 0, 0},
		{"tiered records", forever, func(g *Log) { g.ledger.Measure(2, shortAt*least-mib, mib) }, follower, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for start := range int64(11) {
					g := tenHours(c.settings)
					pause = 0
					c.events(g)
					g.End() // a scenario keeps checking, which sets the deadlines
					time.Sleep(pause)
					kept, gone := g.CheckKept(c.view, start), g.CheckGone(c.view, start)
					if (kept == nil) != (start <= c.high) || (gone == nil) != (start >= c.low) {
						t.Errorf("a start of %d gives %v and %v; want %d to %d to pass", start, kept, gone, c.low, c.high)
					}
				}
			})
		})
	}
}

func TestCompactionSparesTheLastRecordOfEachKey(t *testing.T) {
	g := New(time.Hour, Space{EarlyAge: Unlimited}).AddLog(Shape{Replicas: []int{1}}, Settings{Compact: true})
	for i, key := range []string{"a", "b", "a"} {
		g.Acknowledge(g.Send(key, 1, time.Time{}), int64(i))
	}
	if err := g.CheckRecords(leader, map[int64]int{1: 1, 2: 2}); err != nil {
		t.Error(err)
	}
	for _, wrong := range []map[int64]int{{0: 0, 1: 1}, {2: 2}, {1: 2, 2: 1}} {
		if g.CheckRecords(leader, wrong) == nil {
			t.Errorf("the records %v pass", wrong)
		}
	}
}
