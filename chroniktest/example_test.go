package chroniktest_test

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/chroniktest"
)

// A record survives the loss of its partition's leader. The code is the body of a test, and t is
// its *testing.T.
func Example() {
	cluster := chroniktest.Start(t, chroniktest.Nodes(3), chroniktest.Topic("orders", 1))
	connect := func(opts ...kgo.Opt) *kgo.Client {
		client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(cluster.Addrs()...))...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(client.Close)
		return client
	}

	order := &kgo.Record{Topic: "orders", Value: []byte("two tickets")}
	if err := connect().ProduceSync(t.Context(), order).FirstErr(); err != nil {
		t.Fatal(err)
	}

	cluster.Leader(t, "orders", 0).Kill()
	t.Log("the new leader is node", cluster.Leader(t, "orders", 0).ID())

	fetches := connect(kgo.ConsumeTopics("orders")).PollFetches(t.Context())
	if records := fetches.Records(); len(records) != 1 || string(records[0].Value) != "two tickets" {
		t.Fatalf("got %v, %v", records, fetches.Err())
	}
}
