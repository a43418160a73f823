//go:build integration

package cluster

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/test/lib/node"
)

var eraseMiB = flag.Int("erase-mib", 64, "the size of BenchmarkErase's topic on each of three nodes; 3400 makes 10 GB")

// BenchmarkErase erases 100 records that are spread over all segments of a topic. It reports the
// time to find them beside that of a trace, the time to the receipt, and a producer's latency.
func BenchmarkErase(b *testing.B) {
	c := node.NewCluster(b, 3)
	c.Start()
	ctx := b.Context()
	succeed := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Bootstrap()...), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerLinger(0))
	succeed(err)
	defer client.Close()
	_, err = kadm.NewClient(client).CreateTopic(ctx, 6, 3, nil, "orders")
	succeed(err)
	const matches = 100
	records, note := *eraseMiB<<10, strings.Repeat("lorem ipsum ", 80)
	for i := range records {
		customer := fmt.Sprint("d", i)
		if i%(records/matches) == 0 && i/(records/matches) < matches {
			customer = "c42"
		}
		value := fmt.Appendf(nil, `{"customer":{"id":%q},"note":%q}`, customer, note)
		client.Produce(ctx, &kgo.Record{Topic: "orders", Key: fmt.Append(nil, i), Value: value}, nil)
	}
	succeed(client.Flush(ctx))

	web := api.Client{Addr: c.Member(1).HTTP, Patience: time.Hour}
	body := api.NewErasure{Keys: []string{"c42"}, Fields: []string{"customer.id=c42"}}
	var plan api.ErasurePlan
	var traces, plans []time.Duration
	for range 5 {
		began := time.Now()
		succeed(web.Get(ctx, "/v1/trace?limit=1000&timeout=10m&query=key=c42+OR+customer.id=c42", new(api.SearchView)))
		traces = append(traces, time.Since(began))
		began = time.Now()
		succeed(web.ChangeInto(ctx, "POST", "/v1/erasures?dry_run=true", body, &plan))
		plans = append(plans, time.Since(began))
	}
	if plan.Records != matches {
		b.Fatalf("found %d records", plan.Records)
	}
	before := p99While(b, client, func() { time.Sleep(20 * time.Second) })
	began := time.Now()
	meanwhile := p99While(b, client, func() {
		succeed(web.ChangeInto(ctx, "POST", "/v1/erasures", body, &plan))
		for receipt := plan.Receipt; receipt.State != api.ErasureComplete; time.Sleep(200 * time.Millisecond) {
			succeed(web.Get(ctx, fmt.Sprint("/v1/erasures/", receipt.ID), receipt))
		}
	})
	b.ReportMetric(time.Since(began).Seconds(), "s-to-receipt")
	b.ReportMetric(slices.Min(traces).Seconds(), "s-to-trace")
	b.ReportMetric(slices.Min(plans).Seconds(), "s-to-find")
	b.ReportMetric(before.Seconds()*1000, "ms-p99-before")
	b.ReportMetric(meanwhile.Seconds()*1000, "ms-p99-meanwhile")
	b.ReportMetric(0, "ns/op")
}

// p99While produces 200 records a second, each without waiting for the others, until work returns.
func p99While(b *testing.B, client *kgo.Client, work func()) time.Duration {
	var latencies []time.Duration // franz-go runs one callback at a time
	var producing sync.WaitGroup
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	producing.Go(func() {
		for i, tick := 0, time.Tick(5*time.Millisecond); ctx.Err() == nil; i++ {
			<-tick
			sent := time.Now()
			r := &kgo.Record{Topic: "orders", Key: fmt.Append(nil, i), Value: []byte("{}")}
			client.Produce(b.Context(), r, func(_ *kgo.Record, err error) {
				if latencies = append(latencies, time.Since(sent)); err != nil {
					b.Error(err)
				}
			})
		}
	})
	work()
	stop()
	producing.Wait()
	if err := client.Flush(b.Context()); err != nil {
		b.Fatal(err)
	}
	slices.Sort(latencies)
	return latencies[len(latencies)*99/100]
}
