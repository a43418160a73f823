package nodes

import (
	"regexp"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// The group stands at "earliest" in two partitions. The first has 2 MB of records without a
// timestamp before one that is an hour old, and the second has only one without.
func TestLagWithoutTimestamps(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t --partitions 2", Want: "created"}})
		client, err := harness.NewClient(t, kgo.SeedBrokers(addr), kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.ProducerBatchCompression(kgo.NoCompression()))
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		produce := func(partition int32, at time.Time) {
			r := &kgo.Record{Topic: "t", Partition: partition, Timestamp: at, Value: make([]byte, 100_000)}
			if err := client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		for range 20 {
			produce(0, time.UnixMilli(-1))
		}
		produce(1, time.UnixMilli(-1))
		var earliest kadm.Offsets
		earliest.AddOffset("t", 0, -2, -1)
		earliest.AddOffset("t", 1, -2, -1)
		if err := kadm.NewClient(client).CommitAllOffsets(t.Context(), "g", earliest); err != nil {
			t.Fatal(err)
		}
		want := func(pattern string) {
			code, stdout, stderr := harness.Run(t, "group", "lag", "g")
			if code != 0 || stderr != "" || !regexp.MustCompile(pattern).MatchString(stdout) {
				t.Errorf("exit code %d, %q, want %s in\n%s", code, stderr, pattern, stdout)
			}
		}
		want(` 21 +\?\n`)
		produce(0, time.Now().Add(-time.Hour))
		want(` 22 +1h`)
	})
}
