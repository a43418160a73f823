package share

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/service"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
)

var testKey = Key{"workers", kafka.TopicPartition{Topic: kafka.TopicID{1}}}

// rig is a service on fake time, and its log, coordinator and dead-letter topic in memory.
type rig struct {
	erased  erased.List
	t       *testing.T
	service *Service

	mu         sync.Mutex
	rules      config.ShareGroups
	batches    []record.Batch
	aborted    []log.AbortedTransaction
	start, end kafka.Offset
	local      kafka.Offset // reads below it wait for the bucket, or fail with bucketErr
	bucketErr  error
	tier       *metadata.Tier
	epoch      kafka.LeaderEpoch
	watchers   map[chan<- struct{}]bool
	sleepers   []replica.Sleeper
	changes    int64
	reads      int

	id                  uint64
	stored              []byte // nil without a state
	unseen              kafka.LeaderEpoch
	letters             []string
	storeErr, letterErr error
	old                 bool // the group does not hold retention by default
	holdsErr            error
}

func withRig(t *testing.T, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, watchers: map[chan<- struct{}]bool{}, rules: config.ShareGroups{
			MaxSessions: 10, LockDuration: 30 * time.Second, DeliveryLimit: 5, MaxLocks: 100, Renew: true, ResetEarliest: true,
		}}
		r.service = NewService(Options{
			Log: func(kafka.TopicPartition) (Log, error) { return r, nil }, Store: r, DeadLetters: rigLetters{r},
			Config:  func(string) config.ShareGroups { defer r.lock()(); return r.rules },
			Barrier: func(context.Context) error { return nil }, SessionPartitions: func() int { return 20 },
			ConfigVersion: func() int64 { defer r.lock()(); return r.changes },
			Holds:         func(context.Context, Key) (bool, error) { defer r.lock()(); return !r.old, r.holdsErr },
			Codecs:        &record.Codecs{}, Clock: clock.System{}, Logger: slog.New(slog.DiscardHandler),
		})
		defer service.Start(t.Context(), r.service.Run)()
		test(r)
	})
}

func (r *rig) lock() (unlock func()) {
	r.mu.Lock()
	return r.mu.Unlock
}

// set changes the rig, and wakes the log's watchers.
func (r *rig) set(f func()) {
	defer r.lock()()
	f()
	r.changes++
	for w := range r.watchers {
		chans.Signal(w)
	}
	for _, s := range r.sleepers {
		s.Wake()
	}
	r.sleepers = nil
}

func (r *rig) Changes() uint64 {
	defer r.lock()()
	return uint64(r.changes)
}

func (r *rig) WakeOnChange(s replica.Sleeper, seen uint64) {
	defer r.lock()()
	if uint64(r.changes) != seen {
		s.Wake()
		return
	}
	r.sleepers = append(r.sleepers, s)
}

func (r *rig) HasShortenedBatches() bool { return false }

func (r *rig) CancelWake(s replica.Sleeper) {
	defer r.lock()()
	r.sleepers = slices.DeleteFunc(r.sleepers, func(other replica.Sleeper) bool { return other == s })
}

func (r *rig) Topic() string             { return "jobs" }
func (r *rig) Watch(w chan<- struct{})   { defer r.lock()(); r.watchers[w] = true }
func (r *rig) Unwatch(w chan<- struct{}) { defer r.lock()(); delete(r.watchers, w) }

func (r *rig) Leader() (kafka.BrokerID, kafka.LeaderEpoch, bool) {
	defer r.lock()()
	return 1, r.epoch, true
}

func (r *rig) Snapshot(kafka.LeaderEpoch) (replica.Snapshot, error) {
	defer r.lock()()
	return replica.Snapshot{LogStart: r.start, LocalStart: r.local, HighWatermark: r.end, LogEnd: r.end, LeaderEpoch: r.epoch}, nil
}

func (r *rig) Fetch(f replica.FetchRequest) (replica.FetchResult, error) {
	defer r.lock()()
	r.reads++
	if f.From < r.local {
		return replica.FetchResult{Pending: r.bucketErr == nil}, r.bucketErr
	}
	result := replica.FetchResult{Next: f.From}
	var data []byte
	for _, b := range r.batches {
		if b.NextOffset() <= f.From {
			continue
		}
		if result.Full = len(data)+len(b) > f.MaxBytes && (data != nil || !f.MinOneBatch); result.Full {
			break
		}
		data, result.Next = append(data, b...), b.NextOffset()
	}
	if !result.Full {
		result.Next = r.end
	}
	if f.Isolation == replica.ReadCommitted {
		result.Aborted = r.aborted
	}
	result.Records = replica.CopiedRecords(data)
	return result, nil
}

func (r *rig) OffsetForTimestamp(_ context.Context, at int64, _ replica.Isolation, _ kafka.LeaderEpoch) (kafka.TimestampOffset, error) {
	defer r.lock()()
	if at == replica.TimestampLatest {
		return kafka.TimestampOffset{Offset: r.end}, nil
	} else if at == replica.TimestampEarliest {
		return kafka.TimestampOffset{Offset: r.start}, nil
	}
	for _, b := range r.batches {
		if b.MaxTimestamp() >= at {
			return kafka.TimestampOffset{Offset: b.BaseOffset()}, nil
		}
	}
	return kafka.TimestampOffset{Offset: kafka.NoOffset}, nil
}

func (r *rig) EndOffsetForEpoch(_ context.Context, asked, _ kafka.LeaderEpoch) (kafka.EpochOffset, error) {
	defer r.lock()()
	return kafka.EpochOffset{Epoch: asked, Offset: r.end}, r.bucketErr
}

func (r *rig) Erased() erased.List { return r.erased }

func (r *rig) Tier() *metadata.Tier {
	defer r.lock()()
	return r.tier
}

func (r *rig) Load(_ context.Context, l Load) (Loaded, error) {
	defer r.lock()()
	if r.storeErr != nil || r.stored == nil && l.Initial == kafka.NoOffset {
		return Loaded{}, r.storeErr
	}
	if l.LeaderEpoch < r.epoch {
		return Loaded{}, kafka.ErrFencedLeaderEpoch
	}
	if r.id++; r.stored == nil {
		r.stored = State{End: l.Initial}.AppendTo(nil)
	}
	state, err := DecodeState(r.stored)
	return Loaded{ID: r.id, State: state, UnseenEpoch: r.unseen}, err
}

func (r *rig) Write(_ context.Context, _ string, writes []Write) []error {
	defer r.lock()()
	if r.storeErr != nil {
		return []error{r.storeErr}
	} else if writes[0].ID != r.id {
		return []error{kafka.ErrFencedStateEpoch}
	}
	r.stored = writes[0].State.AppendTo(nil)
	if _, err := DecodeState(r.stored); err != nil {
		r.t.Errorf("%v: %v", writes[0].State, err)
	}
	return []error{nil}
}

type rigLetters struct{ *rig }

func (r rigLetters) Write(_ context.Context, _ Key, runs []Run) (kafka.Offset, error) {
	defer r.lock()()
	if r.letterErr != nil {
		return 0, r.letterErr
	}
	for _, run := range runs {
		for o := run.First; o < run.End; o++ {
			r.letters = append(r.letters, fmt.Sprintf("%d#%d:%d", o, run.Deliveries, run.Cause))
		}
	}
	return runs[len(runs)-1].End, nil
}

func (r *rig) append(b record.Batch) {
	r.set(func() {
		b.SetBaseOffset(r.end)
		r.batches, r.end = append(r.batches, b), b.NextOffset()
	})
}

// produce appends batches with these numbers of records.
func (r *rig) produce(counts ...int) {
	for _, n := range counts {
		r.send(make([]string, n)...)
	}
}

// send appends a batch of records of the form [key][@header].
func (r *rig) send(records ...string) {
	b := record.NewBuilder()
	for _, text := range records {
		name, at, _ := strings.Cut(text, "@")
		b.Add(time.Now().UnixMilli(), append([]byte(nil), name...), nil, record.Header{Key: "at", Value: []byte(at)})
	}
	r.append(b.Build())
}

func in(d time.Duration) string { return "@" + strconv.FormatInt(time.Now().Add(d).UnixMilli(), 10) }

func (r *rig) elect() {
	synctest.Wait()
	r.set(func() { r.epoch++ })
}

func (r *rig) state() State {
	synctest.Wait()
	defer r.lock()()
	s, err := DecodeState(r.stored)
	r.is(err, nil)
	return s
}

func (r *rig) status() Status {
	synctest.Wait()
	s, _ := r.service.Status(testKey)
	return s
}

func (r *rig) deadLetters() string {
	synctest.Wait()
	defer r.lock()()
	return strings.Join(r.letters, " ")
}

func (r *rig) equal(got, want any) {
	r.t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		r.t.Fatalf("got %v, want %v", got, want)
	}
}

func (r *rig) is(got, want error) {
	r.t.Helper()
	if !errors.Is(got, want) {
		r.t.Fatalf("got %v, want %v", got, want)
	}
}

// client is a member on a connection.
type client struct {
	*rig
	ctx        context.Context
	connection context.Context
	disconnect func()
	name       string
	session    int32
	limits     Fetch
	last       PartitionResponse
}

func (r *rig) client(name string) *client {
	ctx, cancel := context.WithCancel(r.t.Context())
	return &client{rig: r, ctx: ctx, connection: ctx, name: name, limits: Fetch{MaxBytes: 1 << 20, BatchSize: 1000},
		disconnect: func() { cancel(); synctest.Wait() }}
}

func (c *client) call(f *Fetch, acks ...Acknowledgement) error {
	response, err := c.service.Serve(c.ctx, &Request{
		Group: testKey.Group, Member: c.name, Epoch: c.session, Fetch: f, Renews: f == nil, Connection: c.connection,
		Partitions: []PartitionRequest{{testKey.Partition, acks}}, Check: func(kafka.TopicPartition) error { return nil },
	})
	if c.last = (PartitionResponse{}); err != nil {
		return err
	}
	c.session++
	c.last = *response.of(testKey.Partition)
	c.checkBatches()
	return errors.Join(c.last.AcknowledgeErr, c.last.FetchErr)
}

// checkBatches checks that the response has the batches with acquired records, once, and no others.
func (c *client) checkBatches() {
	var missing, next kafka.Offset
	for _, a := range c.last.Acquired {
		missing += a.Last + 1 - a.First
	}
	for _, read := range c.last.Reads {
		for _, s := range read.Sections {
			for rest := read.Records.Bytes()[s.Position:][:s.Length]; len(rest) > 0; {
				b, before := record.Batch(rest), missing
				for _, a := range c.last.Acquired {
					missing -= max(0, min(a.Last+1, b.NextOffset())-max(a.First, b.BaseOffset()))
				}
				if missing == before || b.BaseOffset() < next {
					c.t.Errorf("batch %d is sent for %v", b.BaseOffset(), c.last.Acquired)
				}
				rest, next = rest[b.Size():], b.NextOffset()
			}
		}
	}
	if missing != 0 {
		c.t.Errorf("%d offsets of %v are in no batch", missing, c.last.Acquired)
	}
}

// fetch returns the acquired ranges as first-last#deliveries, or the code of an error.
func (c *client) fetch(n int) string {
	f := c.limits
	f.MaxRecords = n
	if err := c.call(&f); err != nil {
		return fmt.Sprint("error ", kafka.CodeOf(err))
	}
	var ranges []string
	for _, a := range c.last.Acquired {
		ranges = append(ranges, fmt.Sprintf("%d-%d#%d", a.First, a.Last, a.Deliveries))
	}
	return strings.Join(ranges, " ")
}

// waits starts a long fetch. The function returns its result and how long it took.
func (c *client) waits(n int) func() string {
	result, began := make(chan string), time.Now()
	go func() {
		c.limits.MaxWait = time.Hour
		got := c.fetch(n)
		c.limits.MaxWait = 0
		result <- fmt.Sprint(got, " after ", time.Since(began).Round(100*time.Millisecond))
	}()
	synctest.Wait()
	return func() string { return <-result }
}

func (c *client) ack(first, last kafka.Offset, types ...int8) error {
	return c.call(nil, Acknowledgement{first, last, types})
}

// acceptUnanswered gives up on an acceptance while the leader may still deliver without a write.
func (c *client) acceptUnanswered(offset kafka.Offset) {
	ctx, cancel := context.WithTimeout(c.connection, confirmedFor/10)
	defer cancel()
	c.ctx = ctx
	c.is(c.ack(offset, offset, accept), kafka.ErrRequestTimedOut)
	c.ctx = c.connection
}

// all acknowledges the last fetch.
func (c *client) all(ackType int8) {
	c.t.Helper()
	var acks []Acknowledgement
	for a := range slices.Values(c.last.Acquired) {
		acks = append(acks, Acknowledgement{a.First, a.Last, []int8{ackType}})
	}
	c.is(c.call(nil, acks...), nil)
}

type hookStore struct {
	Store
	write func([]Write) error
}

func (h hookStore) Write(ctx context.Context, g string, w []Write) []error {
	if err := h.write(w); err != nil {
		return []error{err}
	}
	return h.Store.Write(ctx, g, w)
}

func (r *rig) onWrite(f func([]Write) error) { r.service.opts.Store = hookStore{r, f} }
