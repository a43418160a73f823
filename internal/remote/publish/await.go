package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
)

// awaitPause is the time between two attempts of AwaitAll.
const awaitPause = 500 * time.Millisecond

// AwaitAll implements backup.Records. It fails only if ctx ends. It also waits for an offline
// partition: any application may have written its last results there.
func (r *Publisher) AwaitAll(ctx context.Context, at time.Time, hurry bool) error {
	var cause error
	for r.interval() > 0 {
		err := r.awaitLeaders(ctx, at, hurry)
		if err == nil {
			break
		}
		if ctx.Err() == nil || cause == nil {
			cause = err
		}
		if !clock.Sleep(ctx, r.o.Clock, awaitPause) {
			return cause
		}
		if r.now().Sub(at) < max(overdueMin, 3*r.interval()) || r.Failure() != nil { // note logs the failure
			continue
		}
		r.overdue.Store(new(fmt.Sprintf("the backup lacks the consumer offsets since %s or earlier of all groups "+
			"on node %d, until the bucket has the records before them: %v",
			at.UTC().Format(time.RFC3339), r.o.Broker, err)))
		if _, ok := r.quiet.Allow("offsets", r.now()); ok {
			r.log.Warn("new offsets of groups are not saved until the bucket has the records before them", "since", at, "error", err)
		}
	}
	r.overdue.Store(nil)
	return nil
}

func (r *Publisher) awaitLeaders(ctx context.Context, at time.Time, hurry bool) error {
	if err := r.o.Metadata.Barrier(ctx); err != nil { // the records may be in new partitions
		return err
	}
	img := r.o.Metadata.Image()
	if ids := offline(img); len(ids) > 0 {
		return fmt.Errorf("%w; start one of its replicas, or take its topic out of the backup", noLeader(img, ids[0]))
	}
	// The time is sent as an age, because clocks differ. A delay only makes a node wait for more.
	s := &step{Name: stepAwait, Age: max(r.now().Sub(at), 0).Milliseconds(), Hurry: hurry}
	answers := (&cutter{r: r}).each(ctx, s, stepMax+2*r.interval())
	layout, err := answered(img, answers, kafka.TransactionStateTopic)
	if err != nil {
		return err
	}
	if last := r.awaited.Load(); last == nil || !slices.Equal(layout, *last) { // as for a cut
		if err := r.o.Backups.SaveUpTo(ctx, img.Offset()); err != nil {
			return err
		}
		r.awaited.Store(&layout)
	}
	return nil
}

// tail is the end of a log that this node leads.
type tail struct {
	Partition
	end kafka.Offset
}

// answerAwait returns once the bucket has what this node's partitions had at the time of the step,
// and lists these partitions.
func (r *Publisher) answerAwait(ctx context.Context, s *step, a *answer) error {
	began := r.now()
	at := began.Add(-time.Duration(s.Age) * time.Millisecond)
	img, led := r.o.Metadata.Image(), map[string][]int32{}
	var waiting []tail
	for p := range r.o.Partitions {
		id := p.ID()
		_, epoch, leads := p.Leader()
		if meta := img.Partition(id); !leads || meta == nil || epoch < meta.LeaderEpoch {
			continue
		}
		led[id.Topic.Hex()] = append(led[id.Topic.Hex()], id.Partition)
		if t := (tail{p, p.LogEnd()}); !r.hasSaved(t, at) {
			waiting = append(waiting, t)
		}
	}
	if s.Hurry && len(waiting) > 0 {
		r.askRound()
	}
	if s.Hurry && slices.ContainsFunc(waiting, func(t tail) bool { return decides(t.Topic()) }) {
		if err := r.cutNow(ctx); err != nil {
			return err
		}
	}
	for _, t := range waiting {
		for !r.hasSaved(t, at) {
			_, _, leads := t.Leader()
			if !leads || r.now().Sub(began).Abs() > 2*r.interval() || !clock.Sleep(ctx, r.o.Clock, awaitPoll) {
				return fmt.Errorf("%s/%d: %w", t.Topic(), t.ID().Partition, cmp.Or(r.Failure(), errUnpublished))
			}
		}
	}
	a.Partitions = led
	return nil
}

var errUnpublished = errors.New("its newest records are not in the bucket yet")

// hasSaved reports whether the bucket has a log up to t.end, or up to a time before that. It is
// also true for a log that is never published. The commits in __transaction_state need a cut.
func (r *Publisher) hasSaved(t tail, at time.Time) bool {
	cut := decides(t.Topic()) && r.cuts()
	if t.end == 0 || !cut && (r.interval() == 0 || !Publishes(t.Config())) {
		return true
	}
	id := t.ID()
	r.mu.Lock()
	defer r.mu.Unlock()
	if cut {
		return r.mu.cut.any && (r.mu.cut.until.After(at) || r.mu.cut.ends[id] >= t.end)
	}
	x := r.mu.partitions[id]
	return x != nil && (x.confirmed.After(at) || x.confirmedEnd == t.end)
}
