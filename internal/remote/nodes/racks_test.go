package nodes

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
)

func TestTrafficBetweenRacks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		z := startZones(t, 1, nil)
		const size, every, total = 32 << 10, 100 * time.Millisecond, 12 * time.Second
		var clients sync.WaitGroup
		for _, rack := range []string{"", "zone-1", "elsewhere"} {
			consumer := z.Client(kgo.ConsumeTopics("near"), kgo.Rack(rack))
			clients.Go(func() {
				for read := 0; read < int(total/every); {
					read += consumer.PollFetches(t.Context()).NumRecords()
				}
			})
		}
		clients.Go(func() { z.produce("near", 1, size, every, total) })
		clients.Go(func() { z.produce("far", 1, size, every, total) })
		waiting := z.Client(kgo.ClientID("one-by-one"), kgo.ProducerLinger(0))
		for range 20 {
			if err := waiting.ProduceSync(t.Context(), &kgo.Record{Topic: "far"}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		clients.Wait()
		nodetest.ViewOf[api.RecordsView](t, z.Nodes[0], "/v1/topics/near/records?cut=1") // is not a consumer
		time.Sleep(10 * time.Second)

		v := nodetest.ViewOf[api.RacksView](t, z.Nodes[0], "/v1/racks")
		if len(v.Racks) != 3 || len(v.Topics) != 2 || v.Topics[0].Topic != "near" || len(v.Missing) > 0 {
			t.Fatalf("%+v", v)
		}
		near, far := v.Topics[0], v.Topics[1]
		produced := near.Traffic.Producers * 3 / 2
		for name, c := range map[string][2]float64{
			"replication":            {near.Traffic.Replication, 2},
			"consumers":              {near.Traffic.Consumers, 1},
			"consumers without rack": {near.Traffic.ConsumersWithoutRack, 2.0 / 3},
			"through the bucket":     {far.Traffic.ViaBucket, 2},
			"beside the bucket":      {far.Traffic.Replication, 0},
		} {
			if got := c[0] / produced; !(c[1]-0.05 < got && got < c[1]+0.05) {
				t.Errorf("%s: %.2f bytes for each produced byte, want %.2f", name, got, c[1])
			}
		}
		if len(near.Advice) == 0 || !strings.Contains(near.Advice[0], "set chronik.replication.via=bucket") || len(near.Slowed) > 0 {
			t.Errorf("the topic without the key: %+v", near)
		}
		if len(far.Slowed) != 1 || far.Slowed[0].Client != "one-by-one" || strings.Contains(strings.Join(far.Advice, ""), "bucket") {
			t.Fatalf("the topic with the key: %+v", far)
		}
		e := nodetest.ViewOf[api.Explanation](t, z.Nodes[0], "/v1/explain/far/0?leader=true")
		if !slices.Contains(e.Notes, far.Slowed[0].Advice) {
			t.Errorf("the partition's explanation does not name the producer: %q", e.Notes)
		}
	})
}

// Records that are too few for an upload wait only briefly, but that limits a producer, too.
func TestSlowedProducerOfATrickle(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		z := startZones(t, 1, func(n *nodetest.Node) { n.Deps.RelayMinBytes = 0 })
		z.produce("far", 1, 100, 20*time.Millisecond, time.Second)
		waiting := z.Client(kgo.ClientID("one-by-one"), kgo.ProducerLinger(0))
		for range 20 {
			if err := waiting.ProduceSync(t.Context(), &kgo.Record{Topic: "far"}).FirstErr(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Millisecond) // linger.ms
		}
		time.Sleep(20 * time.Second)
		v := nodetest.ViewOf[api.RacksView](t, z.Nodes[0], "/v1/racks")
		if len(v.Topics) != 1 || len(v.Topics[0].Slowed) != 1 || v.Topics[0].Slowed[0].Client != "one-by-one" {
			t.Errorf("%+v", v.Topics)
		}
	})
}
