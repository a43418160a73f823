//go:build integration

package clients

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/lists"
	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

var relayCrashes = flag.Int("relay-crashes", 0,
	"run the tests of deduplication, in which each library's relay starts over this often")

var relayModes = []string{"plain", "idempotent", "transactional"}

// outbox is a topic with chronik.dedup.header, and the rows that were sent to it.
type outbox struct {
	*testing.T
	addr, topic string
	rows        []string
	offsets     map[string]string // as acknowledged when a row was first sent
}

func newOutbox(t *testing.T, addr string, replicas int16) *outbox {
	o := &outbox{T: t, addr: addr, topic: prefix(t, "outbox"), offsets: map[string]string{}}
	config := map[string]*string{"chronik.dedup.header": new("id")}
	must(kadm.NewClient(client(t, addr)).CreateTopic(t.Context(), 1, replicas, config, o.topic))(t)
	return o
}

// send sends a record for each letter of a pattern: n for a new row, and d for one of the last
// ones.
func (o *outbox) send(r *relay, pattern string) {
	o.Helper()
	var ids []string
	known := len(o.rows)
	for i, kind := range pattern {
		if kind == 'd' && known > 0 {
			ids = append(ids, o.rows[max(0, known-len(pattern)+i)])
			continue
		}
		o.rows = append(o.rows, fmt.Sprint("row-", len(o.rows)))
		ids = append(ids, o.rows[len(o.rows)-1])
	}
	for i, offset := range r.must(o.T, append([]string{"send", o.topic}, ids...)...) {
		if slices.Contains(o.rows[known:], ids[i]) {
			o.offsets[ids[i]] = offset
		}
	}
}

// check wants each row once, in order, and at the offset that its producer was told.
func (o *outbox) check() {
	o.Helper()
	c := client(o.T, o.addr, kgo.ConsumeTopics(o.topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords())
	defer c.Close()
	ctx := testkit.Context(o.T, time.Minute)
	end, _ := must(kadm.NewClient(c).ListEndOffsets(ctx, o.topic))(o.T).Lookup(o.topic, 0)
	var got []string
	for next := int64(0); next < end.Offset && ctx.Err() == nil; {
		for r := range c.PollFetches(ctx).RecordsAll() {
			if next = r.Offset + 1; r.Attrs.IsControl() {
				continue
			}
			id := strings.TrimSpace(string(r.Value))
			if got = append(got, id); o.offsets[id] != fmt.Sprint(r.Offset) {
				o.Errorf("%s is at offset %d, but was acknowledged with %s", id, r.Offset, o.offsets[id])
			}
		}
	}
	if !slices.Equal(got, o.rows) || ctx.Err() != nil {
		o.Errorf("the topic has %v, want %d rows; %v", got, len(o.rows), ctx.Err())
	}
}

// within runs steps in a transaction, if the mode has any.
func within(t *testing.T, r *relay, mode, end string, steps func()) {
	t.Helper()
	if mode != "transactional" {
		steps()
		return
	}
	r.must(t, "begin")
	steps()
	r.must(t, end)
}

func TestDeduplication(t *testing.T) {
	if *relayCrashes == 0 {
		t.Skip("make deduplication")
	}
	c := node.NewCluster(t, 3, "group.initial.rebalance.delay.ms=0")
	c.Start()
	addr := c.Bootstrap()[0]
	holes := newOutbox(t, addr, 3)
	writer := startRelay(t, "franz-go", addr)
	for i := range 5 {
		codec := codecs[i%3] // those that all consumers know
		writer.must(t, "open", "idempotent", codec, "-")
		for _, pattern := range slices.Concat([]string{"nnn", "ndnddn", "ddn", "nd"},
			slices.Repeat([]string{"d"}, 200)) {
			holes.send(writer, pattern)
		}
	}
	for _, name := range relayNames {
		t.Run(name, func(t *testing.T) {
			r := startRelay(t, name, strings.Join(c.Bootstrap(), ","))
			t.Run("consumer", func(t *testing.T) { consumeOutbox(t, r, holes) })
			if r.codecs == nil {
				return
			}
			for _, mode := range relayModes {
				t.Run(mode, func(t *testing.T) { crashRelay(newOutbox(t, addr, 3), r, mode) })
				t.Run(mode+" behind an open transaction",
					func(t *testing.T) { waitForTransaction(newOutbox(t, addr, 3), r, mode) })
			}
			for _, mode := range relayModes[1:] {
				t.Run(mode+" with a new leader", func(t *testing.T) { killLeader(newOutbox(t, addr, 3), r, mode, c) })
			}
		})
	}
}

// consumeOutbox reads a topic with holes in its batches, whose last 200 batches were dropped.
func consumeOutbox(t *testing.T, r *relay, o *outbox) {
	if got := r.must(t, "consume", o.topic, r.name, fmt.Sprint(len(o.rows))); !slices.Equal(got, o.rows) {
		t.Errorf("got %v, want %d rows", got, len(o.rows))
	}
	admin := kadm.NewClient(client(t, o.addr))
	end, _ := must(admin.ListEndOffsets(t.Context(), o.topic))(t).Lookup(o.topic, 0)
	if at, _ := must(admin.FetchOffsets(t.Context(), r.name))(t).Lookup(o.topic, 0); at.At != end.Offset {
		t.Errorf("the group has committed offset %d, and the log ends at %d", at.At, end.Offset)
	}
}

// crashRelay lets one producer after the other repeat the rows of its predecessor.
func crashRelay(o *outbox, r *relay, mode string) {
	for i := range (*relayCrashes + len(relayModes) - 1) / len(relayModes) {
		r.must(o.T, "open", mode, r.codecs[i%len(r.codecs)], o.topic)
		within(o.T, r, mode, "commit", func() {
			for _, pattern := range []string{"ddd", "dddnnn", "ndnddn", "nndd", "d"} {
				o.send(r, pattern)
			}
		})
		within(o.T, r, mode, "commit", func() { o.send(r, "dd") })
		if mode == "transactional" { // the next producer sends these rows again
			before := len(o.rows)
			within(o.T, r, mode, "abort", func() { o.send(r, "dnn") })
			o.rows = o.rows[:before]
		}
		within(o.T, r, mode, "commit", func() { o.send(r, "n") })
		r.must(o.T, "close")
	}
	o.check()
}

// waitForTransaction repeats a row of another producer's transaction, which aborts after two
// seconds. sarama gives up before that, and must then succeed with a new producer.
func waitForTransaction(o *outbox, r *relay, mode string) {
	other := startRelay(o.T, "franz-go", o.addr)
	other.must(o.T, "open", "transactional", "none", o.topic+"-other")
	other.must(o.T, "begin")
	other.must(o.T, "send", o.topic, "row-0")
	r.must(o.T, "open", mode, "none", o.topic)
	if mode == "transactional" {
		r.must(o.T, "begin")
	}
	aborted := make(chan error, 1)
	time.AfterFunc(2*time.Second, func() {
		_, err := other.try("abort")
		aborted <- err
	})
	offsets, err := r.try("send", o.topic, "row-0")
	if failed := <-aborted; failed != nil {
		o.Fatal(failed)
	}
	if err != nil && r.name != "sarama" {
		o.Fatal(err)
	} else if err != nil {
		o.Logf("sarama gives up: %v", err)
		_, _ = r.try("close")
		r.must(o.T, "open", mode, "none", o.topic)
		within(o.T, r, mode, "commit", func() { o.send(r, "n") })
	} else if o.rows, o.offsets["row-0"] = []string{"row-0"}, offsets[0]; mode == "transactional" {
		r.must(o.T, "commit")
	}
	r.must(o.T, "close")
	o.check()
}

// killLeader kills the leader while the producer's sequence numbers are ahead of the log.
func killLeader(o *outbox, r *relay, mode string, c *node.Cluster) {
	admin := kadm.NewClient(client(o.T, o.addr, kgo.SeedBrokers(c.Bootstrap()...)))
	r.must(o.T, "open", mode, "none", o.topic)
	within(o.T, r, mode, "commit", func() {
		o.send(r, "nnn")
		o.send(r, "ndd")
		o.send(r, "dd")
		leader := must(admin.ListTopics(o.Context(), o.topic))(o.T)[o.topic].Partitions[0].Leader
		c.Member(int(leader)).Kill()
		c.Member(int(leader)).Start()
		c.Eventually("all replicas are in sync", func(ctx context.Context) error {
			m, err := c.Member(int(leader)).Metadata(ctx)
			for _, t := range m.Topics {
				if len(lists.Filter(t.Partitions.Sorted(),
					func(p kadm.PartitionDetail) bool { return len(p.ISR) < 3 })) > 0 {
					return fmt.Errorf("%s is under-replicated", t.Topic)
				}
			}
			return err
		})
		o.send(r, "dn")
		o.send(r, "n")
	})
	r.must(o.T, "close")
	o.check()
}
