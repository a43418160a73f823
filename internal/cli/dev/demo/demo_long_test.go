//go:build integration

package demo

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/nodetest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }

// Ctrl-C stops the nodes together with the shop, so some records are never acknowledged. A client
// that waits for them does so only in some orders of its goroutines; hence the rounds.
func TestRunEndsWithUnacknowledgedRecords(t *testing.T) {
	for round := range 4 {
		t.Run(strconv.Itoa(round), func(t *testing.T) { nodetest.Run(t, stopAfterTheNode) })
	}
}

func stopAfterTheNode(t *testing.T) {
	n := nodetest.Start(t, "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")
	addrs, _ := n.Serves()
	shop := Shop{
		Client: []kgo.Opt{kgo.SeedBrokers(addrs...), kgo.Dialer(nodetest.Dial(t))},
		Failed: func(err error) { t.Log(err) },
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { shop.Run(ctx); close(ended) }()
	time.Sleep(5 * time.Second)
	n.Stop(t)
	time.Sleep(3 * orderEvery)
	stop()
	select {
	case <-ended:
	case <-time.After(time.Minute):
		t.Fatal("the shop still runs")
	}
}
