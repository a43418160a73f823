package kafkaapi

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/testing/vfstest"
)

// The disk hangs with a full window, and one more request waits for it.
func TestProduceThatWaitsForItsTurn(t *testing.T) {
	for _, c := range []struct {
		name     string
		software string
		acks     int16
		hangs    time.Duration
		timeout  time.Duration // 0 for 30 s
		hungUp   bool
		refusal  string
	}{
		{name: "its turn comes", acks: -1, hangs: 14 * time.Second},
		{name: "too late", acks: -1, hangs: 16 * time.Second, refusal: "overloaded"},
		{name: "librdkafka's turn comes", software: "librdkafka", acks: -1, hangs: 29 * time.Second},
		{name: "too late for it", software: "librdkafka", acks: -1, hangs: 46 * time.Second, refusal: "overloaded"},
		{name: "Go's turn comes", software: "confluent-kafka-go", acks: -1, hangs: 29 * time.Second},
		{name: "too late for JavaScript", software: "confluent-kafka-javascript", acks: -1, hangs: 29 * time.Second,
			refusal: "overloaded"},
		{name: "its socket times out first", software: "librdkafka", acks: -1, hangs: 46 * time.Second,
			timeout: 90 * time.Second, refusal: "overloaded"},
		{name: "its timeout is short", software: "librdkafka", acks: -1, hangs: 7 * time.Second,
			timeout: 9 * time.Second, refusal: "overloaded"},
		{name: "its client has given up", acks: 1, hangs: 11 * time.Second, hungUp: true, refusal: "closed"},
		{name: "its client has closed without waiting", acks: 1, hangs: 9 * time.Second, hungUp: true},
		{name: "acks=0 is never refused", acks: 0, hangs: time.Minute, hungUp: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
				node := startData(t, disk, "/data", 1)
				topic := node.create("t", 1)
				node.mustProduce(topic, "first")
				time.Sleep(time.Second)
				time.AfterFunc(c.hangs, disk.Add(vfstest.Rule{Op: vfstest.OpSync, Hang: true}))
				node.dispatch(12, produceOf(topic, 0, batchOf(nil, strings.Repeat("x", 900_000))))
				node.conn.Identify(c.software, "")
				node.conn.HungUp = func() bool { return c.hungUp }
				req := produceOf(topic, c.acks, batchOf(nil, strings.Repeat("y", 100_000)))
				req.TimeoutMillis = int32(cmp.Or(c.timeout, 30*time.Second).Milliseconds())
				resp, _ := node.dispatch(12, req)(t.Context()).Message.(*kmsg.ProduceResponse)
				if resp != nil {
					answer := resp.Topics[0].Partitions[0]
					if (answer.ErrorCode != 0) != (c.refusal != "") ||
						!strings.Contains(deref(answer.ErrorMessage), c.refusal) {
						t.Errorf("%s: %s", codeName(answer.ErrorCode), deref(answer.ErrorMessage))
					}
				}
				time.Sleep(c.hangs)
				node.conn.HungUp = nil
				if stored := node.mustProduce(topic, "next") == 3; stored != (c.refusal == "") {
					t.Errorf("stored: %v", stored)
				}
			})
		})
	}
}

// The disk takes longer than the timeout for a request that has waited before.
func TestQueuedProduceGetsMoreTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		node := startData(t, disk, "/data", 1)
		topic := node.create("t", 1)
		node.mustProduce(topic, "first")
		node.conn.Identify("librdkafka", "")
		req := produceOf(topic, -1, batchOf(nil, strings.Repeat("x", 900_000)))
		req.TimeoutMillis = 30_000
		remove := disk.Add(vfstest.Rule{Op: vfstest.OpSync, Delay: 15 * time.Second})
		node.dispatch(12, req)
		time.Sleep(time.Second) // the syncs of the first request have begun
		time.AfterFunc(40*time.Second, disk.Add(vfstest.Rule{Op: vfstest.OpSync, Hang: true}))
		remove()
		began := time.Now()
		answer := node.dispatch(12, req)(t.Context()).Message.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
		if answer.ErrorCode != 0 || time.Since(began) < 30*time.Second {
			t.Errorf("%s after %v", codeName(answer.ErrorCode), time.Since(began))
		}
	})
}

// A timeout after the append would duplicate the batches that began a stall of 30 to 60 s.
func TestFirstProduceOfAStallGetsMoreTime(t *testing.T) {
	const timeout = 30 * time.Second
	for _, c := range []struct {
		name     string
		software string
		hangs    time.Duration // the disk; 0 for a follower that hangs, and stays in the ISR
		want     string
		after    time.Duration
	}{
		{"the disk returns", "librdkafka", 40 * time.Second, "NONE", 40 * time.Second},
		{".NET", "confluent-kafka-dotnet", 40 * time.Second, "NONE", 40 * time.Second},
		{"JavaScript, if it still waits", "confluent-kafka-javascript", 40 * time.Second, "NONE", 40 * time.Second},
		{"it returns too late", "librdkafka", 70 * time.Second, "REQUEST_TIMED_OUT", 2 * timeout},
		{"another client", "", 40 * time.Second, "REQUEST_TIMED_OUT", timeout},
		{"only its partition is stuck", "librdkafka", 0, "REQUEST_TIMED_OUT", timeout},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
				node := startData(t, disk, "/data", 1, "replica.lag.time.max.ms=600000")
				replicas := []kafka.BrokerID{1}
				if c.hangs == 0 {
					node.Intake.LagMax = node.Static.ReplicaLagMax
					node.addBroker(2, "r2")
					replicas = append(replicas, 2)
				}
				req := produceOf(node.assign("t", replicas), -1, batchOf(nil, "x"))
				req.TimeoutMillis = int32(timeout.Milliseconds())
				node.conn.Identify(c.software, "")
				time.Sleep(time.Second)
				time.AfterFunc(c.hangs, disk.Add(vfstest.Rule{Op: vfstest.OpSync, Hang: true}))
				began := time.Now()
				answer := node.dispatch(12, req)(t.Context()).Message.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
				took := time.Since(began).Round(time.Second)
				if got := codeName(answer.ErrorCode); got != c.want || took != c.after {
					t.Errorf("%s after %v, want %s after %v", got, took, c.want, c.after)
				}
				time.Sleep(c.hangs)
			})
		})
	}
}

// The kernel throttles each write to a segment. The client would give up before the last batch.
func TestProduceWhoseAppendsBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
		node := startData(t, disk, "/data", 1)
		batch := batchOf(nil, strings.Repeat("x", 50_000))
		req := produceOf(node.create("t", 10), -1, slices.Repeat([][]byte{batch}, 10)...)
		req.TimeoutMillis = 30_000
		node.dispatch(12, req)(t.Context())
		defer disk.Add(vfstest.Rule{Path: "*.log", Op: vfstest.OpWrite, Delay: 4 * time.Second})()
		began := time.Now()
		answers := node.dispatch(12, req)(t.Context()).Message.(*kmsg.ProduceResponse).Topics[0].Partitions
		if last := answers[9]; answers[0].ErrorCode != 0 || !strings.Contains(deref(last.ErrorMessage), "not stored") {
			t.Errorf("the first batch gets %s, the last %s", codeName(answers[0].ErrorCode), codeName(last.ErrorCode))
		}
		if took := time.Since(began); took >= 30*time.Second {
			t.Errorf("the response comes after %v", took)
		}
		if disk := node.Intake.Slowdowns()[0]; disk.Refused == 0 {
			t.Error("the refusals are not counted")
		}
	})
}
