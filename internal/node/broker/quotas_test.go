package broker_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// Quotas set by a client limit producers, consumers and the creation of topics, each by client ID.
func TestQuotas(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "message.max.bytes=20000000")
		ctx := testkit.Context(t, time.Minute)
		admin := kadm.NewClient(n.Client(t, kgo.ClientID("admin")))
		defer admin.Close()
		limited := "limited"
		altered, err := admin.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{
			Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: &limited}},
			Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1 << 20}, {Key: "consumer_byte_rate", Value: 1 << 20},
				{Key: "controller_mutation_rate", Value: 1}},
		}})
		if err != nil || altered[0].Err != nil {
			t.Fatal(err, altered)
		}
		for _, id := range []string{"limited", "free"} {
			var waits nodetest.Throttles
			c := n.Client(t, kgo.ClientID(id), kgo.WithHooks(&waits), kgo.ProducerBatchMaxBytes(12<<20), kgo.ProducerBatchCompression(kgo.NoCompression()),
				kgo.ConsumeTopics(id), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxBytes(50<<20))
			value := bytes.Repeat([]byte("x"), 11<<20)
			expect := func(what string, want int32) {
				t.Helper()
				if id == "free" {
					want = 0
				}
				testkit.Eventually(t, what, func() bool { return waits.Load() >= want })
				if got := waits.Load(); got != want {
					t.Errorf("client %s %s: %d responses with a time to wait, want %d", id, what, got, want)
				}
			}
			if err := c.ProduceSync(ctx, &kgo.Record{Topic: id, Value: value}).FirstErr(); err != nil {
				t.Fatal(err)
			}
			expect("produced", 1)
			if records := c.PollFetches(ctx).NumRecords(); records != 1 {
				t.Fatalf("%d records", records)
			}
			expect("consumed", 2)
			creator := kadm.NewClient(c)
			refused := false
			for _, suffix := range []string{"1", "2"} {
				res, err := creator.CreateTopic(ctx, 15, 1, nil, id+suffix)
				refused = refused || errors.Is(res.Err, kerr.ThrottlingQuotaExceeded) || errors.Is(err, kerr.ThrottlingQuotaExceeded)
			}
			if refused != (id == "limited") {
				t.Errorf("client %s: creation of topics refused: %v", id, refused)
			}
			c.Close()
		}
		if _, body := n.Get(t, "/metrics"); !strings.Contains(body, `chronik_requests_throttled_total{quota="producer_byte_rate"} 1`) {
			t.Error("the throttled request is not in the metrics")
		}
	})
}
