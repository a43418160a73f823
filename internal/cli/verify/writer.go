package verify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/histogram"
	"chronik/internal/cli/connect"
)

// recordsMax is the maximum number of records of a run. Its history takes up to 9 bytes per record.
const recordsMax = 1_000_000_000

// Options configure a Writer.
type Options struct {
	Open       func(...kgo.Opt) (*kgo.Client, error)
	Topic      string             // created if missing; "" for a new topic with a random name
	Partitions int32              // used if the topic is created
	Replicas   int16              // used if the topic is created; -1 for the cluster's default
	Config     map[string]*string // used if the topic is created
	Rate       int                // records per second
	ValueBytes int                // size of a value
	Recovery   time.Duration      // time limit for missing acknowledgements at the end, and for reading without progress
	Journal    io.Writer          // receives the acknowledgements; nil for none
}

// Check validates options for a run of the given duration; 0 is a run without an end.
func (o *Options) Check(duration time.Duration) error {
	switch {
	case o.Partitions < 1:
		return fmt.Errorf("%d partitions: want at least 1", o.Partitions)
	case o.Rate < 1:
		return fmt.Errorf("%d records per second: want at least 1", o.Rate)
	case o.ValueBytes < ValueBytesMin:
		return fmt.Errorf("%d bytes per record: want at least %d", o.ValueBytes, ValueBytesMin)
	case float64(o.Rate)*duration.Seconds() > recordsMax:
		return fmt.Errorf("%d records per second for %v are more than %d records", o.Rate, duration, recordsMax)
	}
	return nil
}

// Writer writes the records of a run.
type Writer struct {
	o       Options
	client  *kgo.Client
	history *History
	journal *journal // nil without Options.Journal
	limit   int      // maximum unacknowledged records per partition

	mu struct {
		sync.Mutex
		ended      bool // later acknowledgements do not count
		partitions []progress
		latency    histogram.Histogram
		interval   Interval
		sent       int64
		acked      int64
		first      error // the first error with which a record failed
		gap        Gap
	}
}

// progress tracks the records that were sent to one partition, and their acknowledgements.
type progress struct {
	sent    int64
	pending int
	since   time.Time // time of the last acknowledgement, or when pending became positive
	last    time.Time // time of the last acknowledgement
}

// Gap is the longest time in which a partition acknowledged no record although some were sent.
type Gap struct {
	Duration  time.Duration `json:"duration_ns"`
	Partition int32         `json:"partition"`
	From      time.Time     `json:"from"`
}

// Open creates the topic if necessary.
func Open(ctx context.Context, o Options) (*Writer, error) {
	w := &Writer{o: o, history: &History{Run: fmt.Sprintf("%08x", rand.Uint32()), Topic: o.Topic, ValueBytes: o.ValueBytes}}
	client, err := o.Open()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	if err := w.createTopic(ctx, kadm.NewClient(client)); err != nil {
		return nil, err
	}
	n := len(w.history.Start)
	w.history.acks, w.mu.partitions = make([][]int64, n), make([]progress, n)
	w.limit = max(1, min(1000, (64<<20)/(n*o.ValueBytes)))
	if o.Journal != nil {
		if w.journal, err = newJournal(o.Journal, w.history); err != nil {
			return nil, err
		}
	}
	w.client, err = o.Open(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerLinger(2*time.Millisecond),
		kgo.MaxBufferedRecords(n*w.limit+1), kgo.UnknownTopicRetries(-1), kgo.AlwaysRetryEOF())
	return w, err
}

// Topic returns the name of the topic.
func (w *Writer) Topic() string { return w.history.Topic }

func (w *Writer) createTopic(ctx context.Context, admin *kadm.Client) error {
	h := w.history
	random := h.Topic == ""
	if random {
		h.Topic = "verify-" + h.Run
	}
	config := map[string]*string{"retention.ms": new("-1"), "retention.bytes": new("-1")}
	maps.Copy(config, w.o.Config)
	_, err := admin.CreateTopic(ctx, w.o.Partitions, w.o.Replicas, config, h.Topic)
	if err == nil || random && errors.Is(err, kerr.TopicAlreadyExists) { // the client may have retried
		h.Start = make([]int64, w.o.Partitions)
		return nil
	}
	if !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("create topic %s: %w", h.Topic, err)
	}
	h.Shared = true
	configs, err := admin.DescribeTopicConfigs(ctx, h.Topic)
	if err == nil {
		_, err = configs.On(h.Topic, func(c *kadm.ResourceConfig) error {
			for _, kv := range c.Configs {
				if kv.Key == "cleanup.policy" && strings.Contains(kv.MaybeValue(), "compact") {
					return errors.New("compaction deletes records; choose another topic")
				}
			}
			return c.Err
		})
	}
	if err != nil {
		return fmt.Errorf("topic %s: %w", h.Topic, err)
	}
	h.Start, err = endOffsets(ctx, admin, h.Topic, w.o.Recovery, nil)
	return err
}

// Write sends records until ctx ends, and then waits for missing acknowledgements. It returns
// errors of the journal; the report contains the errors of records.
func (w *Writer) Write(ctx context.Context) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	began, flushed := time.Now(), time.Now()
	w.mu.Lock()
	w.mu.interval.Began = began
	w.mu.Unlock()
	for n := int64(0); ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
		for due := int64(time.Since(began).Seconds() * float64(w.o.Rate)); n < due; n++ {
			w.send(int32(n % int64(len(w.history.Start))))
		}
		if time.Since(flushed) > time.Second {
			if err := w.flushJournal(); err != nil {
				return err
			}
			flushed = time.Now()
		}
	}
	patience, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.o.Recovery)
	defer cancel()
	_ = w.client.Flush(patience) // the report contains records without a result
	w.mu.Lock()
	w.mu.ended = true
	for p := range w.mu.partitions {
		if w.mu.partitions[p].pending > 0 {
			w.gapLocked(int32(p), time.Now())
		}
	}
	w.mu.Unlock()
	return w.flushJournal()
}

// send sends the next record of a partition, unless too many of its records have no acknowledgement
// yet.
func (w *Writer) send(partition int32) {
	w.mu.Lock()
	p := &w.mu.partitions[partition]
	if p.pending >= w.limit {
		w.mu.Unlock()
		return
	}
	now, number := time.Now(), p.sent
	if p.pending == 0 {
		p.since = now
	}
	p.sent++
	p.pending++
	w.mu.sent++
	w.mu.Unlock()
	h := w.history
	r := &kgo.Record{Topic: h.Topic, Partition: partition, Key: h.key(partition, number), Value: h.value(partition, number)}
	w.client.Produce(context.Background(), r, func(r *kgo.Record, err error) { w.done(partition, number, now, r.Offset, err) })
}

func (w *Writer) done(partition int32, number int64, sent time.Time, offset int64, err error) {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.ended {
		return
	}
	w.mu.partitions[partition].pending--
	if err != nil {
		if w.mu.first == nil {
			w.mu.first = fmt.Errorf("partition %d, record %d: %w", partition, number, err)
		}
		return
	}
	w.gapLocked(partition, now)
	w.mu.partitions[partition].last = now
	w.mu.acked++
	w.mu.latency.Add(now.Sub(sent))
	w.mu.interval.Latency.Add(now.Sub(sent))
	w.history.acknowledge(partition, number, offset)
	if w.journal != nil {
		w.journal.acknowledge(partition, number, offset)
	}
}

func (w *Writer) gapLocked(partition int32, now time.Time) {
	p := &w.mu.partitions[partition]
	if d := now.Sub(p.since); d > w.mu.gap.Duration {
		w.mu.gap = Gap{d, partition, p.since}
	}
	if i := &w.mu.interval; now.Sub(p.since) > i.Gap.Duration {
		i.Gap = Gap{now.Sub(p.since), partition, p.since}
	}
	p.since = now
}

func (w *Writer) flushJournal() error {
	if w.journal == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.journal.Flush(); err != nil {
		return fmt.Errorf("write the journal: %w", err)
	}
	return nil
}

// Acknowledged returns the number of acknowledged records so far.
func (w *Writer) Acknowledged() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.acked
}

// Slowest returns the partition whose last acknowledgement is the oldest, and its time; zero before
// the first.
func (w *Writer) Slowest() (partition int32, last time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for p := range w.mu.partitions {
		if at := w.mu.partitions[p].last; p == 0 || at.Before(last) {
			partition, last = int32(p), at
		}
	}
	return partition, last
}

// Interval is the part of a run between two calls of [Writer.Interval].
type Interval struct {
	Began    time.Time
	Duration time.Duration
	Latency  histogram.Histogram // latency of the records acknowledged in this interval
	Gap      Gap
}

// Interval returns the figures of the records acknowledged since the last call or, at the first
// call, since the start.
func (w *Writer) Interval() Interval {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	i := w.mu.interval
	i.Duration = now.Sub(i.Began)
	w.mu.interval = Interval{Began: now}
	return i
}

// Check reads the topic back after Write and returns the result of the run. With an error the
// report is incomplete.
func (w *Writer) Check(ctx context.Context) (*Report, error) {
	r, err := Check(ctx, w.o.Open, w.history, w.o.Recovery)
	w.mu.Lock()
	defer w.mu.Unlock()
	r.Sent, r.Unknown = w.mu.sent, w.mu.sent-w.mu.acked
	if r.Unknown > 0 {
		reason := "no response within the time limit"
		if w.mu.first != nil {
			reason = w.mu.first.Error()
		}
		r.problem("%d records have no known result: %s", r.Unknown, reason)
	}
	r.P50, r.P99, r.Max, r.Gap = w.mu.latency.Quantile(.5), w.mu.latency.Quantile(.99), w.mu.latency.Max(), w.mu.gap
	return r, err
}

// Close ends the producer. With drop it also deletes the topic, unless the topic existed before.
func (w *Writer) Close(ctx context.Context, drop bool) error {
	defer w.client.Close()
	if !drop || w.history.Shared {
		return nil
	}
	if err := connect.PurgeTopics(ctx, w.client, w.history.Topic); err != nil {
		return fmt.Errorf("delete topic %s: %w", w.history.Topic, err)
	}
	return nil
}
