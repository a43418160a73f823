package share

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/testkit"
)

// forgetfulStore keeps no states. A write takes 2 ms, and fails for one partition.
type forgetfulStore struct{ failing int32 }

func (forgetfulStore) Load(context.Context, Load) (Loaded, error) { return Loaded{ID: 1}, nil }

func (s forgetfulStore) Write(_ context.Context, _ string, writes []Write) []error {
	time.Sleep(2 * time.Millisecond)
	errs := make([]error, len(writes))
	for i, w := range writes {
		if w.Partition.Partition == s.failing {
			errs[i] = kafka.ErrMessageTooLarge
		}
	}
	return errs
}

// worker is a member with several partitions. It accepts each delivery with its next fetch.
type worker struct {
	*rig
	logs   []*rig
	limits Fetch
	epoch  int32
	acks   map[int32][]Acknowledgement
	got    []int // records so far, by partition
}

func numbered(p int) kafka.TopicPartition {
	return kafka.TopicPartition{Topic: testKey.Partition.Topic, Partition: int32(p)}
}

// worker returns a member whose partitions are loaded, and have had no write for a while.
func (r *rig) worker(partitions int, store forgetfulStore) *worker {
	w := &worker{rig: r, acks: map[int32][]Acknowledgement{}, got: make([]int, partitions),
		limits: Fetch{MinBytes: 1, MaxBytes: 50 << 20, MaxRecords: 500, BatchSize: 500}}
	for range partitions {
		w.logs = append(w.logs, &rig{t: r.t, watchers: map[chan<- struct{}]bool{}})
	}
	r.service.opts.Store = store
	r.service.opts.Log = func(id kafka.TopicPartition) (Log, error) { return w.logs[id.Partition], nil }
	w.poll(time.Second)
	w.limits.MaxWait = time.Hour
	return w
}

// poll fetches records, of which there must be some, and then works on them.
func (w *worker) poll(work time.Duration) {
	request := &Request{Group: testKey.Group, Member: "a", Epoch: w.epoch, Connection: w.t.Context(), Fetch: &w.limits,
		Check: func(kafka.TopicPartition) error { return nil }}
	for p := range w.logs {
		request.Partitions = append(request.Partitions, PartitionRequest{numbered(p), w.acks[int32(p)]})
	}
	began := time.Now()
	response, err := w.service.Serve(w.t.Context(), request)
	w.is(err, nil)
	if w.epoch++; time.Since(began) > time.Second {
		w.t.Fatalf("fetch %d took %v", w.epoch, time.Since(began))
	}
	clear(w.acks)
	for _, p := range response.Partitions {
		for _, a := range p.Acquired {
			w.got[p.ID.Partition] += int(a.Last-a.First) + 1
			w.acks[p.ID.Partition] = append(w.acks[p.ID.Partition], Acknowledgement{a.First, a.Last, []int8{accept}})
		}
	}
	time.Sleep(work)
}

var works = []time.Duration{0, confirmedFor / 10, confirmedFor * 2 / 5, confirmedFor * 3 / 2, 10 * time.Second}

// backlog returns the records of each of four partitions after 120 fetches of 10.
func (r *rig) backlog(store forgetfulStore, work time.Duration) []int {
	w := r.worker(4, store)
	w.limits.MaxRecords = 10
	for _, log := range w.logs {
		log.produce(slices.Repeat([]int{10}, 200)...)
	}
	for range 120 {
		w.poll(work)
	}
	return w.got
}

func TestPartitionsTakeTurns(t *testing.T) {
	for _, work := range works {
		withRig(t, func(r *rig) { r.equal(r.backlog(forgetfulStore{-1}, work), "[300 300 300 300]") })
	}
}

func TestPartitionWithFailingWritesLosesItsTurn(t *testing.T) {
	withRig(t, func(r *rig) { r.equal(r.backlog(forgetfulStore{0}, 2*confirmedFor), "[0 400 400 400]") })
}

func TestOneFetchTakesAllPartitions(t *testing.T) {
	withRig(t, func(r *rig) {
		w := r.worker(16, forgetfulStore{-1})
		for _, log := range w.logs {
			log.produce(1)
		}
		w.poll(0)
		r.equal(w.got, slices.Repeat([]int{1}, 16))
	})
}

// Whatever the sizes of batches and fetches, a partition with records delivers in one of as many
// fetches as there are partitions.
func TestNoPartitionStarves(t *testing.T) {
	large := strings.Repeat("x", readBytes+1)
	for seed := range testkit.Seeds(t, 60, 10) {
		withRig(t, func(r *rig) {
			rng := rand.New(rand.NewPCG(seed, 0))
			w, work := r.worker(2+rng.IntN(5), forgetfulStore{-1}), works[rng.IntN(len(works))]
			w.limits.MaxRecords, w.limits.MaxBytes = []int{1, 3, 500}[rng.IntN(3)], []int{100, 50 << 20}[rng.IntN(2)]
			w.limits.MinBytes = []int{1, 50}[rng.IntN(2)]
			passed := make([]int, len(w.logs))
			for range 40 {
				for _, log := range w.logs {
					if log.produce(1); rng.IntN(50) == 0 {
						log.send(large)
					}
				}
				before := slices.Clone(w.got)
				w.poll(work)
				for p := range passed {
					if passed[p]++; w.got[p] > before[p] {
						passed[p] = 0
					} else if passed[p] >= len(passed) {
						r.t.Fatalf("seed %d: partition %d was passed over %d times; records: %v", seed, p, passed[p], w.got)
					}
				}
			}
		})
	}
}

func TestUnreadableBesideOtherPartitions(t *testing.T) {
	withRig(t, func(r *rig) {
		w := r.worker(3, forgetfulStore{-1})
		w.logs[1].produce(5)
		w.logs[1].set(func() { w.logs[1].local = 5 })
		for range 2 * unreadableAfter / time.Second {
			w.logs[0].produce(1)
			w.logs[2].produce(1)
			w.poll(time.Second)
		}
		status, _ := r.service.Status(Key{testKey.Group, numbered(1)})
		r.equal(status.Unreadable, true)
	})
}
