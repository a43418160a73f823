//go:build integration

package verify

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/testkit"
)

// fake returns a function that opens clients of a kfake cluster.
func fake(t *testing.T) func(...kgo.Opt) (*kgo.Client, error) {
	t.Helper()
	c, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.SeedTopics(4, "shared"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return func(opts ...kgo.Opt) (*kgo.Client, error) {
		return kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(c.ListenAddrs()...), kgo.MetadataMinAge(50 * time.Millisecond)}, opts...)...)
	}
}

// run writes some records and returns the writer and its journal.
func run(t *testing.T, open func(...kgo.Opt) (*kgo.Client, error), topic string) (*Writer, *bytes.Buffer) {
	t.Helper()
	ctx, journal := testkit.Context(t, time.Minute), &bytes.Buffer{}
	w, err := Open(ctx, Options{Open: open, Topic: topic, Partitions: 3, Replicas: 3, Rate: 2000, ValueBytes: 100, Recovery: 2 * time.Second, Journal: journal})
	if err != nil {
		t.Fatal(err)
	}
	writing, stop := context.WithCancel(ctx)
	written := make(chan error)
	go func() { written <- w.Write(writing) }()
	testkit.Eventually(t, "100 records acknowledged", func() bool { return w.Acknowledged() >= 100 })
	stop()
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	return w, journal
}

func TestWriteAndCheck(t *testing.T) {
	open := fake(t)
	for _, topic := range []string{"", "shared"} {
		ctx := testkit.Context(t, time.Minute)
		client, err := open(kgo.DefaultProduceTopic("shared"))
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		if err := client.ProduceSync(ctx, kgo.StringRecord("of another client")).FirstErr(); err != nil {
			t.Fatal(err)
		}
		w, journal := run(t, open, topic)
		r, err := w.Check(ctx)
		if err != nil || r.Err() != nil || r.Sent < 100 || r.Acknowledged != r.Sent || r.P99 == 0 || r.Gap.Duration == 0 || w.Shared() != (topic != "") {
			t.Errorf("topic %q: %v, %v: %+v", topic, err, r.Err(), r)
		}
		h, err := ReadJournal(strings.NewReader(journal.String() + "1 2"))
		if err != nil {
			t.Fatal(err)
		}
		if again, err := Check(ctx, open, h, 5*time.Second); err != nil || again.Err() != nil || again.Acknowledged != r.Acknowledged {
			t.Errorf("journal: %v, %+v", err, again)
		}
		// Delete records, and store one again.
		admin, offsets := kadm.NewClient(client), kadm.Offsets{}
		offsets.AddOffset(w.Topic(), 0, h.Start[0]+5, -1)
		if _, err := admin.DeleteRecords(ctx, offsets); err != nil {
			t.Fatal(err)
		}
		again := &kgo.Record{Topic: w.Topic(), Key: h.key(0, 7), Value: h.value(0, 7)}
		manual, err := open(kgo.RecordPartitioner(kgo.ManualPartitioner()))
		if err != nil {
			t.Fatal(err)
		}
		defer manual.Close()
		if err := manual.ProduceSync(ctx, again).FirstErr(); err != nil {
			t.Fatal(err)
		}
		if r, err = w.Check(ctx); err != nil || r.Lost != 5 || r.Duplicated != 1 || r.Err() == nil {
			t.Errorf("topic %q: %v, %v: %+v", topic, err, r.Err(), r)
		}
		if err := w.Close(ctx, true); err != nil {
			t.Error(err)
		}
		if r, err := w.Check(ctx); (err != nil) != (topic == "") || r.Complete != (err == nil) {
			t.Errorf("topic %q after Close: %v, complete: %v", topic, err, r.Complete)
		}
	}
}

// until is a log that calls end once it contains text.
type until struct {
	bytes.Buffer
	text string
	end  func()
}

func (u *until) Write(b []byte) (int, error) {
	n, err := u.Buffer.Write(b)
	if strings.Contains(u.String(), u.text) {
		u.end()
	}
	return n, err
}

func TestFaults(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	log := &until{text: "fault 3: ", end: cancel}
	f := Faults{Command: `echo "round $ROUND"; test $ROUND != 2`, Every: time.Millisecond, Log: log}
	ran, failed := f.Run(ctx)
	if text := log.String(); ran != 3 || failed != 1 || !strings.Contains(text, "  round 3\n") || !strings.Contains(text, "fault 2 failed after") {
		t.Errorf("%d commands, %d failed:\n%s", ran, failed, text)
	}
}

// TestFaultHangs: the first command starts early, and never ends.
func TestFaultHangs(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	log := &until{text: "  hangs", end: cancel}
	f := Faults{Command: "echo hangs; while test -d " + t.TempDir() + "; do sleep 0.1; done", First: time.Millisecond, Every: time.Hour, Grace: time.Millisecond, Log: log}
	if ran, failed := f.Run(ctx); ran != 1 || failed != 1 || !strings.Contains(log.String(), "still running") {
		t.Errorf("%d commands, %d failed:\n%s", ran, failed, log.String())
	}
}
