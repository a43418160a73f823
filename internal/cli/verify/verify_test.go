package verify

import (
	"bytes"
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/testkit"
)

func TestMain(m *testing.M) {
	testkit.ForFakeTime()
	os.Exit(m.Run())
}

// stored is a record in a partition.
type stored struct {
	offset     int64
	key, value []byte
}

// Each doctored log violates one rule. The history has six acknowledged records at the offsets of
// their numbers.
func TestTally(t *testing.T) {
	for _, tc := range []struct {
		name   string
		doctor func(*History, []stored) []stored
		want   Report
	}{
		{"unchanged", func(_ *History, log []stored) []stored { return log }, Report{}},
		{"lost", func(_ *History, log []stored) []stored { return slices.Delete(log, 2, 4) }, Report{Lost: 2}},
		{"lost at the end", func(_ *History, log []stored) []stored { return log[:5] }, Report{Lost: 1}},
		{"duplicated", func(_ *History, log []stored) []stored { return append(log, stored{6, log[1].key, log[1].value}) }, Report{Duplicated: 1}},
		{"out of order", func(h *History, log []stored) []stored {
			log[2], log[3] = stored{2, log[3].key, log[3].value}, stored{3, log[2].key, log[2].value}
			h.acknowledge(0, 2, 3)
			h.acknowledge(0, 3, 2)
			return log
		}, Report{OutOfOrder: 1}},
		{"changed value", func(_ *History, log []stored) []stored { log[4].value[20] ^= 1; return log }, Report{Changed: 1, Lost: 1}},
		{"changed key", func(_ *History, log []stored) []stored {
			log[4].key = bytes.ToUpper(append(log[4].key, 'x'))
			return log
		}, Report{Changed: 1, Lost: 1}},
		{"record of another partition", func(h *History, log []stored) []stored {
			return append(log, stored{6, h.key(1, 6), h.value(1, 6)})
		}, Report{Changed: 1}},
		{"another offset", func(_ *History, log []stored) []stored {
			log[5].offset++
			return log
		}, Report{Moved: 1}},
		{"without an acknowledgement", func(h *History, log []stored) []stored {
			return append(log, stored{6, h.key(0, 8), h.value(0, 8)})
		}, Report{Unacknowledged: 1}},
	} {
		h := &History{Run: "abc", Topic: "t", ValueBytes: 40, Start: []int64{0}, acks: make([][]int64, 1)}
		var log []stored
		for n := range int64(6) {
			h.acknowledge(0, n, n)
			log = append(log, stored{n, h.key(0, n), h.value(0, n)})
		}
		r := &Report{Acknowledged: 6}
		tally := newTally(r, h, 0)
		for _, s := range tc.doctor(h, log) {
			tally.add(s.offset, s.key, s.value)
		}
		tally.finish()
		got := Report{Lost: r.Lost, Duplicated: r.Duplicated, OutOfOrder: r.OutOfOrder, Changed: r.Changed, Moved: r.Moved, Unacknowledged: r.Unacknowledged}
		wrong := tc.name != "unchanged" && tc.name != "without an acknowledgement"
		if !equal(got, tc.want) || (r.Err() != nil) != wrong || len(r.Problems) > 0 != wrong {
			t.Errorf("%s: %+v with %v and %q, want %+v", tc.name, got, r.Err(), r.Problems, tc.want)
		}
	}
}

func equal(a, b Report) bool {
	return a.Lost == b.Lost && a.Duplicated == b.Duplicated && a.OutOfOrder == b.OutOfOrder && a.Changed == b.Changed && a.Moved == b.Moved && a.Unacknowledged == b.Unacknowledged
}

func TestJournalOfAnotherKind(t *testing.T) {
	for _, text := range []string{"", "{}\n", "nonsense\n", `{"run":"a","topic":"t","value_bytes":40,"start":[0]}` + "\n1 1 1\n"} {
		if _, err := ReadJournal(strings.NewReader(text)); err == nil {
			t.Errorf("no error for %q", text)
		}
	}
}

// fake returns a function that opens clients of a kfake cluster.
func fake(t testing.TB) func(...kgo.Opt) (*kgo.Client, error) {
	t.Helper()
	sandbox := clitest.Sandbox(t)
	c, err := kfake.NewCluster(kfake.ListenFn(sandbox.Listen), kfake.NumBrokers(3), kfake.SeedTopics(4, "shared"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return func(opts ...kgo.Opt) (*kgo.Client, error) {
		return kgo.NewClient(append([]kgo.Opt{kgo.Dialer(sandbox.Dial), kgo.SeedBrokers(c.ListenAddrs()...), kgo.MetadataMinAge(50 * time.Millisecond)}, opts...)...)
	}
}

// run writes some records and returns the writer and its journal.
func run(t testing.TB, open func(...kgo.Opt) (*kgo.Client, error), topic string) (*Writer, *bytes.Buffer) {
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
	clitest.Bubble(t, func(t testing.TB) {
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
			if err != nil || r.Err() != nil || r.Sent < 100 || r.Acknowledged != r.Sent || r.P99 == 0 || r.Gap.Duration == 0 || w.history.Shared != (topic != "") {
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
	})
}
