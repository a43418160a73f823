package rebalance

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// balancer returns a Balancer for the methods that need no cluster, with KEY=VALUE settings.
func balancer(t *testing.T, set ...string) *Balancer {
	t.Helper()
	settings := map[string]config.Setting{}
	for _, s := range set {
		key, value, _ := strings.Cut(s, "=")
		settings[key] = config.Setting{Value: value}
	}
	c, err := config.New(settings)
	if err != nil {
		t.Fatal(err)
	}
	return New(Options{Clock: clock.System{}, Config: config.NewLive(c)})
}

// knownStore is a metadata.Store that only knows the controller.
type knownStore struct {
	metadata.Store
	controller kafka.BrokerID
}

func (s knownStore) Image() *metadata.Image     { return metadata.Empty() }
func (s knownStore) Controller() kafka.BrokerID { return s.controller }

// TestPlansResumeSoon: a plan that is half done does not wait long after the controller has changed
// or a broker did not respond.
func TestPlansResumeSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := balancer(t)
		b.o.NodeID = 1
		for _, tc := range []struct {
			controller kafka.BrokerID
			failed     string
			want       time.Duration
		}{{1, "", checkInterval}, {2, "", resumeInterval}, {1, "no response", resumeInterval}} {
			b.o.Store, b.failed = knownStore{controller: tc.controller}, tc.failed
			if got := b.untilDue(); got != tc.want {
				t.Errorf("controller %d, failed %q: the next step follows after %v, want %v", tc.controller, tc.failed, got, tc.want)
			}
		}
	})
}

// next describes the moves that start now.
func next(b *Balancer, c Cluster) string {
	var all []string
	for _, m := range b.next(c, Make(c), int(b.o.Config.Load().RebalanceMoves)) {
		all = append(all, fmt.Sprintf("%s/%d %v", m.Topic, m.Partition.Partition, m.To))
	}
	return strings.Join(all, "; ")
}

func TestMovesThatStart(t *testing.T) {
	for _, tc := range []struct {
		name, cluster, set, want string
	}{
		{"a dead target is replaced, although no other move may start", `
			broker 1 draining
			broker 2
			broker 3 lost fenced
			topic orders assignment=1;1 moving=0:3`, "rebalance.moves.max=1 rebalance.enable=false", "orders/0 [2]"},
		{"partitions of an internal topic move one at a time", `
			broker 1 draining
			broker 2
			topic offsets assignment=1;1;1 internal
			topic orders assignment=1;1`, "", "offsets/0 [2]; orders/0 [2]; orders/1 [2]"},
		{"a partition of an internal topic waits for the one that moves", `
			broker 1 draining
			broker 2
			topic offsets assignment=1;1;1 internal moving=1:2`, "", ""},
		{"a drain waits for a partition at its minimum in-sync set", `
			broker 1 draining
			broker 2
			broker 3
			broker 4
			topic fragile assignment=2,3,4 missing=4
			topic orders assignment=1`, "", ""},
		{"a drain waits for a slow disk", `
			broker 1 draining
			broker 2 slow
			broker 3
			topic orders assignment=1`, "", ""},
		{"a node with a slow disk can be drained", `
			broker 1 draining slow
			broker 3
			topic orders assignment=1`, "", "orders/0 [3]"},
		{"replicas of a lost broker are replaced at once", `
			broker 1 lost fenced
			broker 2
			broker 3
			broker 4
			topic orders assignment=1,2,3 missing=1`, "", "orders/0 [4 2 3]"},
		{"replicas of a removed broker are replaced at once, also without rebalance.enable", `
			broker 2
			broker 3
			broker 4
			topic orders assignment=1,2,3 missing=1`, "rebalance.enable=false", "orders/0 [4 2 3]"},
		{"one of two removed replicas is replaced", `
			broker 1
			broker 2
			topic orders assignment=1,3,4`, "", "orders/0 [1 2 4]"},
		{"a partition that has lost all its records takes no place", `
			broker 1 draining
			broker 2
			topic gone assignment=1 missing=1 leaderless
			topic orders assignment=1 bytes=10`, "rebalance.moves.max=1", "orders/0 [2]"},
		{"leaders are spread although a lost replica cannot be replaced", `
			broker 1
			broker 2
			broker 3 lost fenced
			topic degraded assignment=1,2,3 missing=3
			topic orders assignment=1,2;1,2`, "", "orders/0 [2 1]"},
		{"a drain goes on with what is possible while another broker is down", `
			broker 1 draining
			broker 2
			broker 3 fenced
			topic both assignment=1,2
			topic orders assignment=1`, "", "orders/0 [2]"},
		{"without rebalance.enable, only drains move", `
			broker 1
			broker 2
			topic orders assignment=1;1;1;1`, "rebalance.enable=false", ""},
		{"at most rebalance.moves.max move at the same time", `
			broker 1 draining
			broker 2
			topic orders assignment=1;1;1;1 moving=0:2`, "rebalance.moves.max=2", "orders/1 [2]"},
		{"replicas leave a full disk, whose broker counts as slow and is out of sync", `
			broker 1 slow disk=1000/990
			broker 2 disk=1000/400
			broker 3 disk=1000/400
			broker 4 disk=1000/100
			topic orders assignment=1,2,3 bytes=300 missing=1
			topic spread assignment=2;2;2;2;2;2 bytes=1`, "", "orders/0 [4 2 3]"},
		{"a drain goes on while another disk is full", `
			broker 1 draining disk=1000/100
			broker 2 slow disk=1000/990
			broker 3 disk=1000/100
			topic orders assignment=1`, "", "orders/0 [3]"},
		{"what was only on a lost broker does not keep the place of what can be copied", `
			broker 1 lost fenced
			broker 2
			broker 3
			broker 4
			topic alone assignment=1;1;1 leaderless moving=0:2
			topic orders assignment=1,2,3 missing=1`, "rebalance.moves.max=1", "orders/0 [4 2 3]"},
		{"a move to a full disk does not keep the place of a lost replica's replacement", `
			broker 1 lost fenced
			broker 2
			broker 3
			broker 4
			broker 5 slow disk=1000/990
			topic waits assignment=2 moving=0:5
			topic orders assignment=1,2,3 missing=1`, "rebalance.moves.max=1", "orders/0 [4 2 3]"},
		{"a replica of a lost broker is replaced although other moves have all places", `
			broker 1 lost fenced
			broker 2
			broker 3
			broker 4
			topic slow assignment=2 moving=0:3
			topic orders assignment=1,2,3;1,2,3 missing=1`, "rebalance.moves.max=1", "orders/0 [4 2 3]"},
		{"a replica of a removed broker is replaced before a smaller one drains", `
			broker 2
			broker 3
			broker 4 draining
			topic small assignment=4 bytes=1
			topic orders assignment=1,2 missing=1 bytes=100`, "rebalance.moves.max=1", "orders/0 [3 2]"},
		{"a replica of a lost broker gets the space that a drain would take", `
			broker 1 lost fenced
			broker 2 disk=1000/900
			broker 3 disk=1000/100
			broker 4 draining
			topic a assignment=4 bytes=500
			topic orders assignment=1,2 missing=1 bytes=500`, "", "orders/0 [3 2]"},
		{"a replacement in progress keeps its place, also against a drain", `
			broker 1 lost fenced
			broker 2
			broker 3
			broker 4 draining
			topic small assignment=4
			topic orders assignment=1,2;1,2 missing=1 moving=0:3,2`, "rebalance.moves.max=1", ""},
		{"a lost replica of an internal topic waits only for other lost ones", `
			broker 1 lost fenced
			broker 2
			broker 3
			topic offsets assignment=2;1,2;1,2 missing=1 internal moving=0:3`, "", "offsets/1 [3 2]"},
		{"a new broker is filled although an emptied one is lost", `
			broker 1 lost fenced
			broker 2
			broker 3
			topic orders assignment=2;2;2`, "", "orders/0 [3]"},
		{"a new broker is filled although a drained one is stopped", `
			broker 1 draining fenced
			broker 2
			broker 3
			topic orders assignment=2;2;2`, "", "orders/0 [3]"},
		{"a new broker waits for an empty one that restarts", `
			broker 1 fenced
			broker 2
			broker 3
			topic orders assignment=2;2;2`, "", ""},
		{"a new broker waits for one that restarts while it drains", `
			broker 1 draining fenced
			broker 2
			broker 3
			topic wide assignment=1,2,3
			topic orders assignment=2;2;2`, "", ""},
		{"replicas leave a full disk although a lost broker cannot be emptied", `
			broker 1 lost fenced
			broker 2 slow disk=1000/990
			broker 3 disk=1000/100
			topic alone assignment=1 leaderless
			topic orders assignment=2 bytes=300`, "", "orders/0 [3]"},
		{"an internal partition without a leader does not keep the others of its topic from moving", `
			broker 1 draining
			broker 2
			broker 5 lost fenced
			topic offsets assignment=1;5 internal moving=1:2 leaderless=1`, "", "offsets/0 [2]"},
		{"a partition whose last complete replica is lost does not postpone drains", `
			broker 1 draining
			broker 2
			broker 3
			broker 4 lost fenced
			topic dead assignment=2,4 missing=2 leaderless
			topic orders assignment=1`, "", "orders/0 [3]"},
		{"a drain waits for the last complete replica of a partition that may return", `
			broker 1 draining
			broker 2
			broker 3
			broker 4 fenced
			topic away assignment=2,4 missing=2 leaderless
			topic orders assignment=1`, "", ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := parseCluster(t, strings.ReplaceAll(strings.TrimSpace(tc.cluster), "\t", ""))
				if got := next(balancer(t, strings.Fields(tc.set)...), c); got != tc.want {
					t.Errorf("started %q, want %q", got, tc.want)
				}
			})
		})
	}
}

// TestMovesCountForDisksUntilTheyEnd plans again after each started move, as the controller does.
// Plans that ignored moves in progress would fill broker 2.
func TestMovesCountForDisksUntilTheyEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, cluster := range map[string]string{
			"the source is relieved enough": `
			broker 1 disk=1000/850
			broker 2 disk=1000/300
			broker 3 disk=1000/500
			topic a assignment=1 bytes=300 moving=0:2
			topic b assignment=1 bytes=100`,
			"the target has no more space": `
			broker 1 disk=1000/900 draining
			broker 2 disk=1000/300
			topic a assignment=1 bytes=400 moving=0:2
			topic b assignment=1 bytes=400`,
		} {
			if got := next(balancer(t), parseCluster(t, strings.TrimSpace(cluster))); got != "" {
				t.Errorf("%s: %s starts", name, got)
			}
		}
	})
}

// TestMoveThatDoesNotEnd reports a move whose limit is below the rate of the producers.
func TestMoveThatDoesNotEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, began := balancer(t, "rebalance.bytes.per.second=2048"), time.Now()
		for _, tc := range []struct {
			grows int // bytes per step, while the new replica gets 20
			want  string
			left  time.Duration
		}{
			{20, "producers write as fast as broker 2 receives, so the move does not end; the limit is rebalance.bytes.per.second=2048", -1},
			{10, "", 90 * time.Second},
		} {
			b.samples = samples{}
			var c Cluster
			for step := range 21 {
				c = parseCluster(t, fmt.Sprintf("broker 1\nbroker 2\ntopic orders assignment=1 bytes=%d moving=0:2", 1100+tc.grows*step))
				topic := c.Image.Topic("orders")
				c.Replicas[2] = map[kafka.TopicPartition]int64{topic.TopicPartition(0): int64(20 * step)}
				b.samples.add(began.Add(time.Duration(step)*time.Second), c)
			}
			topic := c.Image.Topic("orders")
			p := b.Progress(c, topic, topic.Partitions.At(0))
			if got := strings.Join(p.Reasons, "; "); got != tc.want || p.Left != tc.left || p.Rate != 20 {
				t.Errorf("%q, %v left, %v bytes/s; want %q, %v left", got, p.Left, p.Rate, tc.want, tc.left)
			}
		}
	})
}

func TestWhatAMoveWaitsFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tc := range []struct{ name, cluster, waitsFor, reason string }{
			{"fewer replicas, and one that stays is down", "broker 2 fenced\nbroker 3\ntopic t assignment=1,2,3 missing=2 moving=0:1,2", "[2]", "broker 2 is down"},
			{"fewer replicas, and one that stays is behind", "broker 2\nbroker 3\ntopic t assignment=1,2,3 missing=2 moving=0:1,2", "[2]", "broker 2 keeps its replica"},
			{"as many replicas, and one that stays is down", "broker 2 fenced\nbroker 3\nbroker 4\ntopic t assignment=1,2,3 missing=2 moving=0:1,2,4", "[4]", ""},
			{"down, with a spare", "broker 2 fenced\nbroker 3\ntopic t assignment=1 moving=0:1,2", "[2]", "another one replaces it after"},
			{"down, without a spare", "broker 2 fenced\ntopic t assignment=1 moving=0:1,2", "[2]", "no other broker can"},
			{"down, and the spare drains", "broker 2 fenced\nbroker 3 draining\ntopic t assignment=1 moving=0:1,2", "[2]", "no other broker can"},
			{"down, and the spare is full", "broker 2 fenced\nbroker 3 disk=1000/700\ntopic t assignment=1 bytes=300 moving=0:1,2", "[2]", "no other broker can"},
			{"removed, with a spare", "broker 3\ntopic t assignment=1 moving=0:1,2", "[2]", "another one replaces it"},
			{"removed, without a spare", "topic t assignment=1 moving=0:1,2", "[2]", "no other broker can"},
		} {
			c := parseCluster(t, "broker 1\n"+tc.cluster)
			topic := c.Image.Topic("t")
			p := balancer(t).Progress(c, topic, topic.Partitions.At(0))
			reasons := strings.Join(p.Reasons, "; ")
			if fmt.Sprint(p.WaitsFor) != tc.waitsFor || !strings.Contains(reasons, tc.reason) || (reasons == "") != (tc.reason == "") || p.Left >= 0 {
				t.Errorf("%s: waits for %v, %v left: %q", tc.name, p.WaitsFor, p.Left, reasons)
			}
		}
	})
}

// TestMoveBehindOthers: a move that only keeps up with its producers will end if others to the same
// broker advance.
func TestMoveBehindOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for other, want := range map[int]int{0: 1, 30: 0} { // bytes per step, and the number of reasons
			b, began := balancer(t), time.Now()
			var c Cluster
			for step := range 31 {
				c = parseCluster(t, fmt.Sprintf("broker 1\nbroker 2\ntopic orders assignment=1 bytes=%d moving=0:2\ntopic old assignment=1 bytes=1000 moving=0:2", 1100+20*step))
				c.Replicas[2] = map[kafka.TopicPartition]int64{c.Image.Topic("orders").TopicPartition(0): int64(20 * step), c.Image.Topic("old").TopicPartition(0): int64(other * step)}
				b.samples.add(began.Add(time.Duration(step)*time.Second), c)
			}
			topic := c.Image.Topic("orders")
			if p := b.Progress(c, topic, topic.Partitions.At(0)); len(p.Reasons) != want {
				t.Errorf("beside a move of %d bytes/s: %q", other, p.Reasons)
			}
		}
	})
}

// TestThrottleEndsWithMove: nothing is left behind that would slow down a replica later.
func TestThrottleEndsWithMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := balancer(t, "rebalance.bytes.per.second=2048").o.Config.Load()
		for _, tc := range []struct {
			topic string
			want  int64
		}{
			{"topic orders assignment=1 moving=0:2", 2048},
			{"topic orders assignment=1,2", Unlimited},
			{"topic orders assignment=1,2 missing=2", Unlimited},
		} {
			topic := parseCluster(t, "broker 1\nbroker 2\n"+tc.topic)
			orders := topic.Image.Topic("orders")
			if got := ThrottleOf(topic.Image, cfg, orders, orders.Partitions.At(0), 2); got.Moves != tc.want {
				t.Errorf("%s: %+v, want %d", tc.topic, got, tc.want)
			}
		}
	})
}

// TestProgressOfNextMove: the samples of a partition's earlier move say nothing about it.
func TestProgressOfNextMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, began := balancer(t), time.Now()
		var c Cluster
		for minute, to := range []int{2, 3} {
			c = parseCluster(t, fmt.Sprintf("broker 1\nbroker 2\nbroker 3\ntopic orders assignment=1 bytes=1000 moving=0:%d", to))
			b.samples.add(began.Add(time.Duration(minute)*time.Minute), c)
		}
		topic := c.Image.Topic("orders")
		if p := b.Progress(c, topic, topic.Partitions.At(0)); len(p.Reasons) > 0 {
			t.Errorf("a move that has just begun: %q", p.Reasons)
		}
	})
}
