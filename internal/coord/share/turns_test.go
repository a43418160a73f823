package share

import (
	"context"
	"slices"
	"testing"
	"time"

	"chronik/internal/base/kafka"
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

// shares returns the records of each of four partitions after 120 fetches of 10. The member works
// on each delivery, and acknowledges it with its next fetch.
func (r *rig) shares(work time.Duration) []int {
	r.produce(slices.Repeat([]int{10}, 200)...) // all partitions have this log
	got, acks := make([]int, 4), map[int32][]Acknowledgement{}
	for epoch := range int32(120) {
		request := &Request{Group: "g", Member: "a", Epoch: epoch, Connection: r.t.Context(),
			Fetch: &Fetch{MaxWait: time.Hour, MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: 10, BatchSize: 10},
			Check: func(kafka.TopicPartition) error { return nil }}
		for p := range int32(len(got)) {
			request.Partitions = append(request.Partitions, PartitionRequest{kafka.TopicPartition{Topic: kafka.TopicID{1}, Partition: p}, acks[p]})
		}
		began := time.Now()
		response, err := r.service.Serve(r.t.Context(), request)
		r.is(err, nil)
		if took := time.Since(began); took > acknowledgeTimeout+time.Second {
			r.t.Fatalf("fetch %d took %v", epoch, took)
		}
		clear(acks)
		for _, p := range response.Partitions {
			for _, a := range p.Acquired {
				got[p.ID.Partition] += int(a.Last-a.First) + 1
				acks[p.ID.Partition] = append(acks[p.ID.Partition], Acknowledgement{a.First, a.Last, []int8{accept}})
			}
		}
		time.Sleep(work)
	}
	return got
}

func TestPartitionsTakeTurns(t *testing.T) {
	for _, work := range []time.Duration{0, confirmedFor / 10, confirmedFor * 2 / 5, confirmedFor * 3 / 2, 10 * time.Second} {
		withRig(t, func(r *rig) {
			r.service.opts.Store = forgetfulStore{failing: -1}
			if got := r.shares(work); slices.Min(got) < 280 {
				t.Errorf("with %v of work, the partitions delivered %v", work, got)
			}
		})
	}
}

func TestPartitionWithFailingWritesLosesItsTurn(t *testing.T) {
	withRig(t, func(r *rig) {
		r.service.opts.Store = forgetfulStore{failing: 0}
		if got := r.shares(2 * confirmedFor); slices.Min(got[1:]) < 380 {
			t.Errorf("the partitions delivered %v", got)
		}
	})
}
