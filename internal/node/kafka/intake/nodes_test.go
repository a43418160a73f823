package intake_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }

const fast, slow = 1e9, 2e6 // bytes per second

// overload is a cluster with the topic "t", which has a replica on each node.
type overload struct {
	*nodetest.Cluster
	disks      []*vfstest.Limited
	partitions int

	end            time.Time // no requests are sent afterwards
	clients        sync.WaitGroup
	acked, refused atomic.Int64 // batches, each with one record
}

func newOverload(t *testing.T, nodes, partitions int, set ...string) *overload {
	set = append(set, "wal.max.bytes=1073741824", "http.admin.tokens="+nodetest.TokenFile(t))
	c := nodetest.StoppedCluster(t, nodes, set...)
	o := &overload{Cluster: c, disks: make([]*vfstest.Limited, nodes), partitions: partitions}
	o.Prepare = func(n *nodetest.Node) {
		o.disks[n.ID-1] = vfstest.NewLimited(n.Deps.FS, fast)
		n.Deps.FS = o.disks[n.ID-1]
	}
	o.StartAll()
	if _, err := kadm.NewClient(o.Client()).CreateTopic(t.Context(), int32(partitions), int16(nodes),
		nil, "t"); err != nil {
		t.Fatal(err)
	}
	o.AwaitFullISR("t")
	time.Sleep(time.Second)
	return o
}

func (o *overload) throttle(bytesPerSecond int64) {
	for _, d := range o.disks {
		d.BytesPerSecond.Store(bytesPerSecond)
	}
}

// led returns the partitions that a node leads.
func (o *overload) led(n *nodetest.Node) (led []*replica.Partition) {
	for i := range int32(o.partitions) {
		p, err := n.Replicas.Partition(n.Image().Topic("t").TopicPartition(i))
		if err != nil {
			o.T.Fatal(err)
		}
		if _, _, leads := p.Leader(); leads {
			led = append(led, p)
		}
	}
	return led
}

// client imitates how a producer without idempotence sends and times out.
type client struct {
	acks             int16
	inFlight         int
	wide, batchBytes int           // batches of a request, and their size
	timeout          time.Duration // its own; the requests say 30 s
	queues           bool          // the timeout runs while a request waits to be written
}

var (
	java       = client{acks: -1, inFlight: 5, wide: 16, batchBytes: 16_000, timeout: 30 * time.Second, queues: true}
	librdkafka = client{acks: -1, inFlight: 1000, wide: 1, batchBytes: 500_000, timeout: time.Minute}
)

func (c client) request(to []*replica.Partition, first int) []byte {
	b := record.NewBuilder()
	b.Add(time.Now().UnixMilli(), nil, make([]byte, c.batchBytes))
	topic, batch := kmsg.ProduceRequestTopic{Topic: "t"}, b.Build()
	for i := range c.wide {
		index := to[(first+i)%len(to)].ID().Partition
		topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{Partition: index, Records: batch})
	}
	req := &kmsg.ProduceRequest{Version: 8, Acks: c.acks, TimeoutMillis: 30_000,
		Topics: []kmsg.ProduceRequestTopic{topic}}
	return kmsg.NewRequestFormatter().AppendRequest(nil, req, 0)
}

// connect starts a client of a node's partitions.
func (o *overload) connect(n *nodetest.Node, c client, first int) {
	addrs, _ := n.Serves()
	conn, err := nodetest.Dial(o.T)(o.T.Context(), "tcp", addrs[0])
	if err != nil {
		o.T.Fatal(err)
	}
	request := c.request(o.led(n), first)
	free, sent := make(chan time.Time, c.inFlight), make(chan time.Time, c.inFlight)
	for range c.inFlight {
		free <- time.Now()
	}
	o.clients.Go(func() {
		defer close(sent)
		for began := range free {
			if !c.queues {
				began = time.Now()
			}
			if !time.Now().Before(o.end) {
				return
			}
			sent <- began
			if _, err := conn.Write(request); err != nil {
				return
			}
		}
	})
	o.clients.Go(func() {
		defer conn.Close()
		defer close(free)
		for began := range sent {
			if c.acks != 0 && !o.receive(conn, began.Add(c.timeout)) {
				return
			}
			free <- time.Now()
		}
	})
}

func (o *overload) receive(conn net.Conn, deadline time.Time) bool {
	_ = conn.SetReadDeadline(deadline)
	head := make([]byte, 8)
	if _, err := io.ReadFull(conn, head); err != nil {
		o.T.Errorf("the client gives up: %v", err)
		return false
	}
	body, resp := make([]byte, binary.BigEndian.Uint32(head)-4), kmsg.ProduceResponse{Version: 8}
	if _, err := io.ReadFull(conn, body); err != nil || resp.ReadFrom(body) != nil {
		o.T.Errorf("invalid response: %v", err)
		return false
	}
	for _, p := range resp.Topics[0].Partitions {
		switch {
		case p.ErrorCode == 0:
			o.acked.Add(1)
		case p.ErrorCode == kafka.ErrRequestTimedOut.Code && strings.Contains(*p.ErrorMessage, "overloaded"):
			o.refused.Add(1)
		default:
			o.T.Errorf("error %d at offset %d", p.ErrorCode, p.BaseOffset)
			return false
		}
	}
	return true
}

// check waits for the clients. A record that was stored and not acknowledged would be sent again.
func (o *overload) check() {
	o.clients.Wait()
	o.throttle(fast)
	var stored int64
	for _, n := range o.Nodes {
		for _, p := range o.led(n) {
			stored += int64(p.LogEnd())
		}
	}
	if acked := o.acked.Load(); stored != acked || acked == 0 {
		o.T.Errorf("%d records were acknowledged, and %d are stored", acked, stored)
	}
}

func TestOverloadStoresNothingTwice(t *testing.T) {
	acksOne := librdkafka
	acksOne.acks = 1
	for _, c := range []struct {
		name               string
		nodes, connections int
		client             client
		refuses            bool
	}{
		{"one librdkafka", 1, 1, librdkafka, false},
		{"six librdkafka", 1, 6, librdkafka, false},
		{"many librdkafka", 1, 100, librdkafka, true},
		{"acks=1", 1, 100, acksOne, true},
		{"many Java", 1, 200, java, true},
		{"three nodes, librdkafka", 3, 45, librdkafka, true},
		{"three nodes, Java", 3, 60, java, true},
		{"three nodes, many Java", 3, 200, java, true},
	} {
		nodetest.Sub(t, c.name, func(t *testing.T) {
			o := newOverload(t, c.nodes, 18)
			before := o.Nodes[0].Image()
			o.throttle(slow)
			o.end = time.Now().Add(15 * time.Second)
			for i := range c.connections {
				o.connect(o.Nodes[i%c.nodes], c.client, i/c.nodes)
			}
			o.check()
			if refused := o.refused.Load(); (refused > 0) != c.refuses {
				t.Errorf("%d batches were refused", refused)
			}
			for i := range int32(o.partitions) {
				id := before.Topic("t").TopicPartition(i)
				if now := o.Nodes[0].Image().Partition(id); now.PartitionEpoch != before.Partition(id).PartitionEpoch {
					t.Errorf("partition %d has changed: leader %d, ISR %v", i, now.Leader, now.ISR)
				}
			}
		})
	}
}

// Early acknowledgements must not open the window: the appends would block in the WAL instead.
func TestOverloadWithSyncInterval(t *testing.T) {
	for name, c := range map[string]client{"copies": java, "references": librdkafka} {
		for _, nodes := range []int{1, 3} {
			nodetest.Sub(t, fmt.Sprint(name, " on ", nodes), func(t *testing.T) {
				o := newOverload(t, nodes, 18, "log.sync=interval")
				o.throttle(slow)
				o.end = time.Now().Add(20 * time.Second)
				for i := range 30 {
					o.connect(o.Nodes[i%nodes], c, i/nodes)
				}
				time.Sleep(20 * time.Second)
				if waiting := o.disks[0].Written.Load() - 20*slow; nodes == 1 && waiting > 25*slow {
					t.Errorf("%d bytes wait for the disk", waiting)
				}
				o.check()
			})
		}
	}
}

// A follower dies during the overload. The leader waits for it until it has left the ISR.
func TestOverloadWithADeadFollower(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		o := newOverload(t, 3, 6)
		o.throttle(slow)
		o.end = time.Now().Add(20 * time.Second)
		for i := range 30 {
			o.connect(o.Nodes[0], java, i)
		}
		led := o.led(o.Nodes[0])
		time.Sleep(5 * time.Second)
		o.Disks[2].Kill()
		_ = o.Nodes[2].Close(t.Context()) // its disk is gone
		o.Nodes[2] = nil
		before := o.acked.Load()
		o.clients.Wait()
		o.throttle(fast)
		var stored int64
		for _, p := range led {
			stored += int64(p.LogEnd())
		}
		if acked := o.acked.Load(); stored != acked || acked == before {
			t.Errorf("%d records were acknowledged, %d before the death, and %d are stored", acked, before, stored)
		}
	})
}

// Refused batches leave gaps in the sequence numbers, which must cost no record and no order.
func TestOverloadWithIdempotence(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		o := newOverload(t, 1, 4)
		o.throttle(slow)
		o.end = time.Now().Add(15 * time.Second)
		for i := range 60 {
			o.connect(o.Nodes[0], librdkafka, i)
		}
		for i := range 8 {
			opts := []kgo.Opt{kgo.DefaultProduceTopic("t"), kgo.RecordPartitioner(kgo.ManualPartitioner())}
			if i%2 == 1 {
				opts = nodetest.Producers(t).Producer(fmt.Sprint(i),
					append(opts, kgo.TransactionTimeout(10*time.Minute))...)
			}
			client := o.Nodes[0].Client(t, opts...)
			o.clients.Go(func() {
				ctx, records := testkit.Context(t, 5*time.Minute), make([]*kgo.Record, 6)
				for n := range records {
					records[n] = &kgo.Record{Partition: int32(i % 4), Value: make([]byte, 600_000)}
				}
				var err error
				if i%2 == 1 {
					err = client.BeginTransaction()
				}
				err = errors.Join(err, client.ProduceSync(ctx, records...).FirstErr())
				if i%2 == 1 {
					err = errors.Join(err, client.EndTransaction(ctx, kgo.TryCommit))
					o.acked.Add(1) // the marker
				}
				o.acked.Add(int64(len(records)))
				if err != nil || !slices.IsSortedFunc(records, func(a, b *kgo.Record) int { return int(a.Offset - b.Offset) }) {
					t.Errorf("producer %d has failed, or its records are out of order: %v", i, err)
				}
			})
		}
		o.clients.Wait()
		time.Sleep(10 * time.Second) // for the markers
		o.check()
	})
}

// The window must leave the WAL enough of a backlog to write it only once.
func TestSaturatedDiskKeepsItsShare(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const bandwidth = 25e6
		o := newOverload(t, 1, 100, "wal.file.bytes=16777216")
		o.throttle(bandwidth)
		o.end = time.Now().Add(12 * time.Second)
		c := java
		c.wide = 64
		for i := range 8 {
			o.connect(o.Nodes[0], c, 12*i)
		}
		time.Sleep(6 * time.Second)
		began, before := time.Now(), o.acked.Load()
		o.clients.Wait()
		stored := float64(o.acked.Load()-before) * float64(c.batchBytes)
		if share := stored / time.Since(began).Seconds() / bandwidth; share < 0.8 {
			t.Errorf("%.2f of the disk's bandwidth is stored", share)
		}
		o.check()
	})
}

func TestSlowFollowerSlowsProducersDown(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		o := newOverload(t, 3, 6)
		o.disks[2].BytesPerSecond.Store(slow)
		o.end = time.Now().Add(time.Second) // later, the controller would demote the follower
		for i := range 4 {
			o.connect(o.Nodes[0], librdkafka, i)
		}
		time.Sleep(time.Second)
		var waiting kafka.Offset
		for _, p := range o.led(o.Nodes[0]) {
			waiting += p.LogEnd() - p.HighWatermark()
		}
		if waiting == 0 || waiting > 20 {
			t.Errorf("%d batches of 500 KB wait for a follower that writes 2 MB/s", waiting)
		}
		o.check()
	})
}

// franz-go sends all that it has in one request, with a timeout of 10 s.
func TestRequestThatTakesLongerThanItsTimeout(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		o := newOverload(t, 1, 60)
		o.throttle(slow)
		client := o.Nodes[0].Client(t, kgo.DisableIdempotentWrite(),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ManualFlushing())
		for i := range int32(o.partitions) {
			client.Produce(t.Context(), &kgo.Record{Topic: "t", Partition: i, Value: make([]byte, 700_000)},
				func(_ *kgo.Record, err error) {
					if o.acked.Add(1); err != nil {
						t.Error(err)
					}
				})
		}
		time.Sleep(time.Second)
		if err := client.Flush(testkit.Context(t, 3*time.Minute)); err != nil {
			t.Fatal(err)
		}
		o.check()
	})
}

// Producers with acks=0 never wait for a response, and never retry.
func TestAcksZeroIsSlowedDownAndLosesNothing(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		o := newOverload(t, 1, 6)
		o.throttle(slow)
		c, n := librdkafka, o.Nodes[0]
		c.acks = 0
		addrs, _ := n.Serves()
		const connections = 100 // some wait for longer than other requests would
		for i := range connections {
			conn, err := nodetest.Dial(t)(t.Context(), "tcp", addrs[0])
			if err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Write(c.request(o.led(n), i)); err != nil {
				t.Fatal(err)
			}
			conn.Close()
		}
		var stored kafka.Offset
		for limit := testkit.NewLimit(2 * time.Minute); stored < connections && !limit.Over(); time.Sleep(time.Second) {
			var waiting kafka.Offset
			stored = 0
			for _, p := range o.led(n) {
				stored, waiting = stored+p.LogEnd(), waiting+p.LogEnd()-p.HighWatermark()
			}
			if waiting > 20 {
				t.Fatalf("%d batches of 500 KB wait for a disk that writes 2 MB/s", waiting)
			}
		}
		if o.throttle(fast); stored != connections {
			t.Errorf("%d of %d batches are stored", stored, connections)
		}
	})
}

func TestOthersAreServedDuringOverload(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		o := newOverload(t, 1, 6)
		n := o.Nodes[0]
		admin := kadm.NewClient(n.Client(t))
		nodetest.CreateTopic(t, admin, "light", 1)
		others := map[string]func(){
			"a commit": func() {
				offsets := kadm.Offsets{}
				offsets.AddOffset("t", 0, 1, -1)
				if err := admin.CommitAllOffsets(t.Context(), "g", offsets); err != nil {
					t.Error(err)
				}
			},
			"a record over HTTP": func() {
				if status, text := n.Request(t, "POST /v1/topics/light/records?format=raw", "x"); status != 200 {
					t.Errorf("status %d: %s", status, text)
				}
			},
		}
		for _, do := range others {
			do()
		}
		o.throttle(slow)
		o.end = time.Now().Add(20 * time.Second)
		for i := range 100 {
			o.connect(n, librdkafka, i)
		}
		for time.Now().Before(o.end) {
			for what, do := range others {
				time.Sleep(time.Second)
				began := time.Now()
				if do(); time.Since(began) > 5*time.Second {
					t.Errorf("%s has taken %v", what, time.Since(began))
				}
			}
		}
		o.check()
	})
}
