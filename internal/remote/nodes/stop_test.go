package nodes

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
)

// A restore after a clean stop has the transaction that was committed right before it.
func TestCleanStopUploadsTheRest(t *testing.T) {
	for _, story := range []string{"alone", "in turn", "together"} {
		t.Run(story, func(t *testing.T) {
			nodetest.RunWithBothProducers(t, func(t *testing.T) { stopAndRestore(t, story) })
		})
	}
}

func stopAndRestore(t *testing.T, story string) {
	var nodes []*nodetest.Node
	var bucket *buckettest.Mem
	if story == "alone" {
		c := newCopying(t, nil, "backup.enable=true")
		nodes, bucket = []*nodetest.Node{c.Node}, c.bucket
	} else {
		c := nodetest.NewCluster(t, 3, "bucket=file:///bucket", "backup.enable=true")
		nodes, bucket = c.Nodes, c.Bucket.(*buckettest.Mem)
	}
	client := nodes[0].Client(t, kgo.TransactionalID("writer"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 3, -1, nil, "orders"); err != nil {
		t.Fatal(err)
	}
	for round := range 2 {
		time.Sleep(11 * time.Second)
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		for p := range int32(3) {
			nodetest.MustProduce(t, client, &kgo.Record{Topic: "orders", Partition: p, Value: fmt.Append(nil, round, p)})
		}
		if err := client.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
			t.Fatal(err)
		}
	}
	client.Close()
	var stops sync.WaitGroup
	for _, n := range nodes {
		stops.Go(func() { n.Stop(t) })
		if story != "together" {
			stops.Wait()
		}
	}
	stops.Wait()
	next := newCopying(t, bucket)
	runRestore(t.Context(), t, next.Node, nodes[0].Image().BucketDirectory())
	reader := next.Client(t, kgo.ConsumeTopics("orders"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if got := nodetest.ConsumeSet(t, reader, 6); len(got) != 6 {
		t.Errorf("the restored topic has %v", got)
	}
}

func TestStopWithoutBucketSaysWhatIsLeft(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newCopying(t, nil, "backup.enable=true")
		c.create("plain")
		c.awaitProtected()
		c.bucket.SetFaults(buckettest.Faults{Timeout: 1, TimeoutAfter: time.Hour})
		nodetest.ProduceAll(t, c.client, "plain", 0, 7)
		ctx, cancel := context.WithTimeout(c.ctx, time.Second)
		defer cancel()
		if err := c.Publisher.Drain(ctx); err == nil || !strings.Contains(err.Error(), "lacks 7 records") {
			t.Errorf("Drain returns %v", err)
		}
		began := time.Now()
		c.Stop(t)
		if took := time.Since(began); took >= c.Live.Load().ShutdownLimit {
			t.Errorf("the stop took %v", took)
		}
	})
}
