package nodes

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// monthlyCost counts the requests during work, and returns their cost in 30 days at the prices of
// Amazon S3 Standard, in dollars.
func monthlyCost(t *testing.T, name string, b *buckettest.Mem, work func()) (dollars float64) {
	perMillion := map[string]float64{"create": 5, "replace": 5, "list": 5, "sweep": 5, "read": 0.4, "stat": 0.4, "delete": 0}
	before := map[string]int{}
	for op := range perMillion {
		before[op] = b.Calls(op)
	}
	began := time.Now()
	work()
	perMinute := map[string]float64{}
	for op, price := range perMillion {
		perMinute[op] = float64(b.Calls(op)-before[op]) / time.Since(began).Minutes()
		dollars += perMinute[op] * 30 * 24 * 60 * price / 1e6
	}
	t.Logf("%s: $%.2f a month; requests a minute: %v", name, dollars, perMinute)
	return dollars
}

// Three nodes get six records a second, half of them in transactions, and the commits of three
// groups. docs/reference/recovery.md has the counts that this test logs.
func TestRequestsOfTrickle(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		ctx := testkit.Context(t, time.Hour)
		c := nodetest.NewCluster(t, 3, "bucket=file:///unused", "backup.enable=true")
		plain := c.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
		transactional := c.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionalID("writer"))
		adm := kadm.NewClient(plain)
		_, err := adm.CreateTopic(ctx, 3, 3, nil, "orders")
		mustSucceed(t, err)
		var sent int64
		trickle := func(seconds int) {
			for range seconds {
				next := time.After(time.Second)
				sent++
				offsets := kadm.Offsets{}
				offsets.AddOffset("orders", 0, sent, -1)
				mustSucceed(t, transactional.BeginTransaction())
				for i := range int32(3) {
					nodetest.MustProduce(t, plain, &kgo.Record{Topic: "orders", Partition: i})
					nodetest.MustProduce(t, transactional, &kgo.Record{Topic: "orders", Partition: i})
					mustSucceed(t, adm.CommitAllOffsets(ctx, fmt.Sprint("group", i), offsets))
				}
				mustSucceed(t, transactional.EndTransaction(ctx, kgo.TryCommit))
				<-next
			}
		}
		trickle(30)
		b := c.Bucket.(*buckettest.Mem)
		if dollars := monthlyCost(t, "trickle", b, func() { trickle(120) }); dollars > 28 {
			t.Errorf("a trickle costs $%.2f a month", dollars)
		}
		time.Sleep(30 * time.Second)
		if dollars := monthlyCost(t, "idle", b, func() { time.Sleep(2 * time.Minute) }); dollars > 4 {
			t.Errorf("an idle cluster costs $%.2f a month", dollars)
		}
	})
}

// Nothing has failed if nodes race each other at their start, or a topic is deleted during its
// upload.
func TestNoWarningsWithoutFailures(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		ctx := testkit.Context(t, time.Hour)
		c := nodetest.StoppedCluster(t, 3, "bucket=file:///unused", "backup.enable=true", "region.publish.interval.ms=1000")
		c.Bucket.(*buckettest.Mem).SetFaults(buckettest.Faults{DelayMax: 200 * time.Millisecond})
		c.StartAll()
		client := c.Client()
		for i := range 8 {
			topic := fmt.Sprint("orders", i)
			_, err := kadm.NewClient(client).CreateTopic(ctx, 3, 3, []map[string]*string{tiered(), nil}[i%2], topic)
			mustSucceed(t, err)
			nodetest.ProduceAll(t, client, topic, 0, 20)
			time.Sleep(2 * time.Second)
			for _, n := range c.Nodes {
				for _, p := range n.Replicas.Partitions() {
					_ = n.Uploads.Upload(p.ID()) // fails on followers
				}
			}
			time.Sleep(time.Duration(i+1) * 150 * time.Millisecond)
			_, err = kadm.NewClient(client).DeleteTopic(ctx, topic)
			mustSucceed(t, err)
		}
		time.Sleep(10 * time.Second)
		warning := regexp.MustCompile(`level=(WARN|ERROR) .*=(backup|tier|region)\b.*`)
		for _, n := range c.Nodes {
			for _, line := range warning.FindAllString(n.Log.String(), -1) {
				t.Errorf("node %d: %s", n.ID, line)
			}
		}
	})
}
