//go:build integration

package bench

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
)

func fake(t *testing.T) []string {
	t.Helper()
	c, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.AllowAutoTopicCreation())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c.ListenAddrs()
}

func small(t *testing.T, driver string) Options {
	return Options{
		Bootstrap: fake(t), Driver: driver, Acks: -1, Partitions: 2, Connections: 3, InFlight: 2, BatchSize: 4, RecordBytes: 100,
		Warmup: 50 * time.Millisecond, Duration: 300 * time.Millisecond, Verify: true, Records: 2000,
	}
}

// patiently repeats a workload with a longer duration if a busy machine completed no request.
func patiently[R any](t *testing.T, run func(d time.Duration) (R, error), done func(R) bool) R {
	t.Helper()
	var r R
	for _, d := range []time.Duration{300 * time.Millisecond, 2 * time.Second, 10 * time.Second} {
		var err error
		if r, err = run(d); err != nil {
			t.Fatalf("%+v: %v", r, err)
		}
		if done(r) {
			break
		}
	}
	return r
}

// some reports whether a run has measured a request. On a busy machine, none may complete after the
// warm-up.
func some(r *Report) bool { return r.Records > 0 && r.P50 > 0 }

func TestProduceIsReadBack(t *testing.T) {
	for _, driver := range []string{DriverRaw, DriverClient} {
		r := patiently(t, func(d time.Duration) (*Report, error) {
			o := small(t, driver)
			o.Duration = d
			return Produce(t.Context(), o)
		}, some)
		if r.Records == 0 || r.Errors != 0 || r.Verified == "" || r.P50 == 0 {
			t.Errorf("%s: %+v", driver, r)
		}
	}
}

func TestMorePartitionsThanConnections(t *testing.T) {
	o := small(t, DriverRaw)
	o.Partitions, o.TopicConfig, o.Topic, o.KeepTopic = 7, nil, "spread", true
	r, err := Produce(t.Context(), o)
	if err != nil || r.Verified == "" {
		t.Fatalf("%+v: %v", r, err)
	}
	target, err := Prepare(t.Context(), &o)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = target.Close(t.Context()) }()
	for p, end := range target.Start {
		if end == 0 {
			t.Errorf("partition %d has no records", p)
		}
	}
}

func TestConsume(t *testing.T) {
	for _, driver := range []string{DriverRaw, DriverClient} {
		r := patiently(t, func(d time.Duration) (*Report, error) {
			o := small(t, driver)
			o.Duration = d
			return Consume(t.Context(), o)
		}, some)
		if r.Records == 0 || r.Bytes == 0 {
			t.Errorf("%s: %+v", driver, r)
		}
	}
}

func TestLatency(t *testing.T) {
	o := small(t, DriverClient)
	o.Records = 0
	if r := patiently(t, func(d time.Duration) (*Report, error) { o.Duration = d; return Latency(t.Context(), o) }, some); !some(r) {
		t.Fatalf("%+v", r)
	}
}

// Records for a compacted topic have keys. The topic is verified by its offsets.
func TestVerifyCompactedTopic(t *testing.T) {
	for _, driver := range []string{DriverRaw, DriverClient} {
		r := patiently(t, func(d time.Duration) (*Report, error) {
			o := small(t, driver)
			o.Duration, o.TopicConfig = d, map[string]string{"cleanup.policy": "compact"}
			return Produce(t.Context(), o)
		}, some)
		if !strings.Contains(r.Verified, "left by compaction") {
			t.Errorf("%s: %q", driver, r.Verified)
		}
	}
	o := small(t, DriverRaw)
	o.Topic, o.KeepTopic = "logs", true
	if err := o.Check(); err != nil {
		t.Fatal(err)
	}
	target, err := Prepare(t.Context(), &o)
	if err != nil || target.compact || o.keys {
		t.Fatal(target, err)
	}
	defer func() { _ = target.Close(context.Background()) }()
	target.compact = true
	if err := Verify(t.Context(), &o, target, &Report{}, []Ack{{Records: 1, Batches: 1}}); err == nil {
		t.Error("a missing offset of an acknowledged record is not detected")
	}
}
