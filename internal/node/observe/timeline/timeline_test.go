package timeline

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/testkit"
)

// world is the metadata of a node with its timeline, in a synctest bubble.
type world struct {
	*metadata.Bus
	t        *testing.T
	status   atomic.Pointer[controller.Status]
	timeline *Timeline
	checked  int // entries that want has seen
}

func (w *world) Status() controller.Status { return *w.status.Load() }

func inWorld(t *testing.T, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Bus: metadata.NewBus(metadata.Empty(), 0), t: t}
		w.status.Store(&controller.Status{Leader: kafka.NoLeader})
		w.timeline = New(w, clock.System{})
		testkit.Run(t, w.timeline.Run)
		test(w)
	})
}

func (w *world) applyAt(at time.Time, reason string, records ...*pb.Record) {
	for _, r := range records {
		r.Reason = reason
	}
	img, events := w.Image().Apply(w.Image().Offset()+1, &pb.Entry{TimeMs: at.UnixMilli(), Records: records})
	w.Publish(metadata.Batch{Image: img, Events: events})
	synctest.Wait()
}

func (w *world) apply(reason string, records ...*pb.Record) {
	time.Sleep(time.Millisecond)
	w.applyAt(time.Now(), reason, records...)
}

func (w *world) view(limit int) api.TimelineView {
	return w.timeline.View(Query{Node: kafka.NoLeader, Until: math.MaxInt64, Limit: limit})
}

// want checks the entries since the last call, oldest first, as "summary (cause)".
func (w *world) want(entries ...string) {
	w.t.Helper()
	var got []string
	for _, e := range slices.Backward(w.view(entriesMax).Entries) {
		got = append(got, fmt.Sprintf("%s (%s)", e.Summary, e.Cause))
	}
	if got, w.checked = got[w.checked:], len(got); !slices.Equal(got, entries) {
		w.t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(entries, "\n"))
	}
}

func idOf(topic string) []byte { return fmt.Appendf(nil, "%16s", topic) }

func created(name string, partitions int) *pb.Record {
	t := &pb.TopicCreated{Name: name, Id: idOf(name)}
	for range partitions {
		t.Partitions = append(t.Partitions, &pb.Partition{Replicas: []int32{1, 2}, Isr: []int32{1, 2}, LeaderPlusOne: 2})
	}
	return &pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: t}}
}

func changed(index int, leader int32, isr ...int32) *pb.Record {
	return &pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: &pb.PartitionChanged{
		TopicId: idOf("orders"), Index: int32(index), LeaderPlusOne: new(leader + 1), Isr: &pb.BrokerList{Ids: isr},
	}}}
}

func registered(id int32) *pb.Record {
	return &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: &pb.BrokerRegistered{
		Id: id, Incarnation: make([]byte, 16), Directory: make([]byte, 16),
	}}}
}

func fenced(id int32, is bool) *pb.Record {
	return &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: id, Fenced: is}}}
}

func TestFailureOfANodeFolds(t *testing.T) {
	inWorld(t, func(w *world) {
		w.apply("joined", registered(1), created("orders", 3000))
		w.want("Node 1 started (joined)", "Topic orders created (joined)")
		var records []*pb.Record
		for i := range 3000 {
			records = append(records, changed(i, 2, 2))
		}
		w.apply("dead", append(records, fenced(1, true))...)
		w.want("Node 1 was fenced (dead)", "Node 1 fell out of sync in 3000 partitions (dead)",
			"3000 partitions got a new leader in place of node 1 (dead)")
		w.apply("ready", fenced(1, false))
		for i := range 3000 {
			w.apply(fmt.Sprint("caught up at ", i), changed(i, 2, 1, 2))
		}
		w.want("Node 1 is live (ready)", "Node 1 is in sync again in 3000 partitions (caught up at 0)")
		if e := w.view(1).Entries[0]; e.Last.Sub(e.Time) != 2999*time.Millisecond || len(e.Examples) != examplesMax {
			t.Errorf("%+v", e)
		}
		for range 2 { // folding would hide the order
			w.apply("lags", changed(0, 2, 2))
			w.apply("caught up at 9", changed(0, 2, 1, 2))
			w.want("Node 1 fell out of sync in partition orders/0 (lags)", "Node 1 is in sync again in partition orders/0 (caught up at 9)")
		}
		w.apply("dead", changed(7, -1, 1, 2))
		w.apply("back", changed(7, 1, 1, 2))
		w.want("Partition orders/7 went offline with node 2 (dead)", "Partition orders/7 came online, led by node 1 (back)")
	})
}

func TestMovesAndConfiguration(t *testing.T) {
	inWorld(t, func(w *world) {
		w.apply("r", registered(1), created("orders", 2))
		w.checked = 2
		move := func(index int, r *pb.Reassignment, isr []int32, replicas ...int32) {
			record := changed(index, 1, isr...)
			record.GetPartitionChanged().Reassignment, record.GetPartitionChanged().Replicas = r, &pb.BrokerList{Ids: replicas}
			time.Sleep(time.Minute)
			w.apply("r", record)
		}
		to3 := metadata.ReassignmentMessage(&metadata.Reassignment{Original: []kafka.BrokerID{1, 2}, Target: []kafka.BrokerID{1, 3}})
		move(0, to3, []int32{1, 2}, 1, 3, 2)
		move(0, &pb.Reassignment{}, []int32{1, 3}, 1, 3)
		move(1, to3, []int32{1, 2}, 1, 3, 2)
		move(1, &pb.Reassignment{}, []int32{1, 2}, 1, 2)
		w.want("Partition orders/0 began to move (r)", "Partition orders/0 moved to other replicas (r)",
			"Partition orders/1 began to move (r)", "Move of partition orders/1 cancelled (r)")

		set := func(kind metadata.ResourceType, name, key, value string) {
			w.apply("r", &pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{
				ResourceType: int32(kind), ResourceName: name, Set: []*pb.ConfigEntry{{Key: key, Value: value}},
			}}})
		}
		set(metadata.TopicResource, "orders", "retention.ms", "5")
		set(metadata.TopicResource, "orders", "retention.ms", "5")
		set(metadata.TopicResource, "orders", "retention.ms", "6")
		set(metadata.BrokerResource, "", "a.password", "secret")
		set(metadata.BrokerResource, "", "ssl.key.password", "old secret")
		set(metadata.BrokerResource, "", "ssl.key.password", "")
		set(metadata.BrokerResource, "", "log.retention.ms", "7")
		set(metadata.BrokerResource, "1", metadata.DrainKey, "true")
		w.want("Configuration of topic orders changed: retention.ms=5 (was not set) (r)",
			"Configuration of topic orders changed: retention.ms=6 (was 5) (r)",
			"Configuration of all nodes changed: a.password (r)",
			"Configuration of all nodes changed: ssl.key.password (r)",
			"Configuration of all nodes changed: ssl.key.password (r)",
			"Configuration of all nodes changed: log.retention.ms=7 (was not set) (r)",
			"Node 1 began to drain (r)")
	})
}

func TestController(t *testing.T) {
	inWorld(t, func(w *world) {
		led := func(leader kafka.BrokerID, term uint64) {
			w.status.Store(&controller.Status{Leader: leader, Term: term, Elections: int64(term), Since: time.Now()})
			time.Sleep(2 * controllerCheck)
		}
		led(1, 1)
		lost := time.Now()
		led(kafka.NoLeader, 1)
		led(2, 3)
		w.want("Node 1 is the controller (the responding node has started; term 1)",
			"The responding node lost the controller (node 1 was the controller, and no successor was known)",
			"Node 2 became the controller (it won the election for term 3; it was the last of 2 elections)")
		if at := w.view(2).Entries[1].Time; !at.Equal(lost) {
			t.Errorf("lost at %v, want %v", at, lost)
		}
	})
}

func TestSaysFromWhenItKnows(t *testing.T) {
	inWorld(t, func(w *world) {
		started := time.Now()
		since := func(want time.Time) {
			t.Helper()
			if got := w.view(1).Since; !got.Equal(want) {
				t.Errorf("since %v, want %v", got, want)
			}
		}
		since(started)
		w.applyAt(started.Add(-time.Hour), "replayed", registered(1))
		since(started.Add(-time.Hour))
		for range entriesMax {
			w.apply("again", registered(1), registered(2))
		}
		since(started.Add(entriesMax / 2 * time.Millisecond))

		seen, q := 0, Query{Node: kafka.NoLeader, Until: math.MaxInt64, Limit: 33} // ends between entries of the same time
		for q.Until != 0 {
			v := w.timeline.View(q)
			seen += len(v.Entries)
			q.Until, _ = strconv.ParseInt(v.Next, 10, 64)
		}
		if seen != entriesMax {
			t.Errorf("%d entries on all pages", seen)
		}

		img, _ := w.Image().Apply(w.Image().Offset()+10, nil)
		w.Reset(img)
		synctest.Wait()
		if v := w.timeline.View(Query{Category: api.TimelineMoves, Until: math.MaxInt64, Limit: 5}); len(v.Entries) != 1 || v.Entries[0].Kind != "gap" {
			t.Errorf("after a snapshot: %+v", v.Entries)
		}
	})
}
