package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/ownership"
)

// Nodes publish at different moments, or not at all. So the bucket can have the commit marker of a
// transaction in one partition, and lack its records in another. A cut (backup.Cut) says which
// transactions the bucket has completely. In each interval, the controller's node takes all nodes
// through these steps, each after the one before has ended everywhere:
//
//  1. begin: the nodes note which segments wait for their upload. Each transaction coordinator
//     notes the end of its log, and keeps back the markers of later commits.
//  2. decide: each coordinator sends these markers. It answers with the noted end, once the
//     transactions that were committed before that place have all their markers.
//  3. publish: each leader publishes up to its high watermark, which is now above these markers.
//     Each group coordinator answers with the offsets that these transactions have committed.
//  4. end: if every partition was answered for, the cut is in the bucket. The segments of step 1
//     have only transactions of the cut, and may be uploaded.
//
// Only the order of the steps matters, no clock. For example, if a coordinator answers with offset
// 90, and the transaction that it commits at offset 92 gets into a pack of step 3, a follower waits
// before that marker for a later cut, and a promotion replaces it by one that aborts.

const (
	// noticeMax is the timeout of the steps that need no I/O on the nodes: begin, end and status.
	noticeMax = 2 * time.Second
	// stepMax is the timeout of the other steps. The publish step gets one publish interval more.
	stepMax = 15 * time.Second
	// cutsKept is the number of cuts (backup.Cut) that stay in the bucket. A replicated bucket may
	// still lack the packs of the newest cuts, and a standby then uses an older one.
	cutsKept = 120
	// cutsPerDeletion is the number of old cuts that share one listing and one deletion.
	cutsPerDeletion = 30
	// lateRound is a round name that matches no attempt at a cut. It is sent in place of the
	// round's name to a node that may have run the begin step after other steps.
	lateRound = "late"
)

var errNoCuts = errors.New("the node is not the controller, or must not write to the bucket")

// cutter writes the cuts (backup.Cut), on the controller's node. Its state can be lost at any time.
type cutter struct {
	r      *Publisher
	last   *backup.Cut            // the newest cut; only its number if another node wrote it; nil if it is not known
	layout []kafka.TopicPartition // the partitions of the last cut; a backup is known to have them all
}

// runCuts writes a backup.Cut in each publish interval until ctx ends.
func (r *Publisher) runCuts(ctx context.Context) {
	c, next := &cutter{r: r}, time.Time{}
	for ctx.Err() == nil {
		interval, now := r.interval(), r.now()
		asked := r.takeCutsAsked()
		err := errNoCuts
		switch {
		case !r.cuts() || r.o.Metadata.Controller() != r.o.Broker || errors.Is(r.o.Backups.Fenced(), ownership.ErrFenced):
			c, next = &cutter{r: r}, now.Add(pollInterval)
		case !now.Before(next) || next.Sub(now) > interval || len(asked) > 0:
			next = now.Add(interval)
			if err = c.round(ctx); err != nil {
				c, next = &cutter{r: r}, now.Add(min(interval, retryPause))
			}
		}
		for _, done := range asked {
			done <- err
		}
		pace.SleepOrWake(ctx, r.o.Clock, min(next.Sub(r.now()), pollInterval), r.wakeCuts)
	}
}

// cuts reports whether the cluster writes cuts (backup.Cut).
func (r *Publisher) cuts() bool { return r.o.Metadata.Image().Cuts(r.interval()) }

func (c *cutter) round(ctx context.Context) error {
	r := c.r
	began := r.now()
	id := fmt.Sprint(r.o.Broker, " ", began.UnixNano())
	var begun map[kafka.BrokerID]*answer
	err := c.findLast(ctx)
	if err == nil {
		begun = c.each(ctx, &step{Name: stepBegin, Round: id}, noticeMax)
		err = c.cut(ctx, id, began, begun)
	}
	c.eachOwn(ctx, noticeMax, func(node kafka.BrokerID) *step {
		end := &step{Name: stepEnd, Round: id}
		if err != nil {
			end.Error = err.Error()
		} else if a := begun[node]; a != nil && a.Error != "" {
			// This node may have run the begin step late, and be waiting with segments whose
			// transactions are not in the cut.
			end.Error = fmt.Sprintf("node %d: %s", node, a.Error)
		}
		return end
	})
	return err
}

// findLast reads the number of the newest cut before a round begins. If the next number is still
// free when the round ends, no other node has written a cut meanwhile, so the new cut includes all
// earlier ones.
func (c *cutter) findLast(ctx context.Context) error {
	if c.last != nil {
		return nil
	}
	numbers, err := c.numbers(ctx)
	if err != nil {
		return fmt.Errorf("node %d: %w", c.r.o.Broker, err)
	}
	c.last = &backup.Cut{Number: slices.Max(append(numbers, 0))}
	return nil
}

// cut takes the nodes through the steps decide and publish, and writes the resulting backup.Cut.
func (c *cutter) cut(ctx context.Context, round string, began time.Time, begun map[kafka.BrokerID]*answer) error {
	r := c.r
	next := &backup.Cut{Number: c.last.Number + 1, Began: wall.Stamp(r.o.Clock, began), Packs: map[kafka.BrokerID]int64{}}
	if err := c.decide(ctx, round, begun, next); err != nil {
		return err
	}
	if err := c.publish(ctx, round, begun, next); err != nil {
		return err
	}
	if err := c.write(ctx, next); err != nil {
		return fmt.Errorf("node %d: %w", r.o.Broker, err)
	}
	return nil
}

// decide runs the decide step and adds its results to next.
func (c *cutter) decide(ctx context.Context, round string, begun map[kafka.BrokerID]*answer, next *backup.Cut) error {
	answers := c.each(ctx, &step{Name: stepDecide, Round: round}, stepMax)
	for node, a := range begun {
		// The node's begin step failed or was late, so it may have noted its log ends after other
		// nodes sent their markers.
		if a.Error != "" {
			answers[node] = a
		}
	}
	states := c.r.o.Metadata.Image().Topic(kafka.TransactionStateTopic)
	if states == nil {
		return fmt.Errorf("topic %s was deleted", kafka.TransactionStateTopic)
	}
	all := make(record.Decisions, states.Partitions.Len())
	for _, a := range answers {
		for _, d := range a.Decided {
			if int(d.Partition) < len(all) && !d.Before(all[d.Partition]) {
				all[d.Partition] = d
			}
		}
	}
	if i := slices.IndexFunc(all, record.Decision.IsZero); i >= 0 {
		return lacking(states, int32(i), answers)
	}
	next.Decided = all
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		next.Producers = append(next.Producers, answers[node].Producers...)
	}
	return nil
}

// publish runs the publish step and adds its results to next. It fails unless a leader has answered
// for every published partition that the cut needs, and for every partition of __consumer_offsets.
func (c *cutter) publish(ctx context.Context, round string, begun map[kafka.BrokerID]*answer, next *backup.Cut) error {
	o := &c.r.o
	if err := o.Metadata.Barrier(ctx); err != nil { // the transactions may have written to new partitions
		return err
	}
	img := o.Metadata.Image()
	answers := c.eachOwn(ctx, stepMax+c.r.interval(), func(node kafka.BrokerID) *step {
		s := &step{Name: stepPublish, Round: round, Decided: next.Decided}
		if a := begun[node]; a == nil || a.Error != "" {
			s.Round = lateRound
		}
		return s
	})
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		a := answers[node]
		next.Groups = append(next.Groups, a.Groups...)
		if a.Pack != 0 {
			next.Packs[node] = a.Pack
		}
	}
	spared, err := c.spareOffline(ctx, img, next)
	if err != nil {
		return err
	}
	answers[kafka.NoLeader] = spared
	layout, err := answered(img, answers, kafka.OffsetsTopic)
	if err != nil {
		return err
	}
	if !slices.Equal(layout, c.layout) { // a restore ignores the packs of partitions that its metadata backup lacks
		if err := o.Backups.SaveMetadata(ctx); err != nil {
			return fmt.Errorf("node %d: %w", o.Broker, err)
		}
		c.layout = layout
	}
	return nil
}

// answered returns the partitions of the uploaded topics and of one internal topic. It fails unless
// the answers list them all.
func answered(img *metadata.Image, answers map[kafka.BrokerID]*answer, internal string) (layout []kafka.TopicPartition, err error) {
	have := map[kafka.TopicPartition]bool{}
	for _, a := range answers {
		for topic, partitions := range a.Partitions {
			for _, index := range partitions {
				have[kafka.TopicPartition{Topic: ownership.ParseTopicID(topic), Partition: index}] = true
			}
		}
	}
	for topic := range img.Topics() {
		if !img.Uploads(topic) && topic.Name != internal || topic.Loading() { // no client writes while a topic loads
			continue
		}
		for p := range topic.Partitions.All() {
			if !have[topic.TopicPartition(p.Index)] {
				return nil, lacking(topic, p.Index, answers)
			}
			layout = append(layout, topic.TopicPartition(p.Index))
		}
	}
	return layout, nil
}

// lacking says why no node has answered for a partition.
func lacking(topic *metadata.Topic, index int32, answers map[kafka.BrokerID]*answer) error {
	leader := topic.Partitions.At(index).Leader
	if leader == kafka.NoLeader {
		return fmt.Errorf("%s/%d has no leader", topic.Name, index)
	}
	why := "it has not taken over the partition yet, or cannot read it"
	if a := answers[leader]; a != nil {
		why = cmp.Or(a.Error, why)
	}
	return fmt.Errorf("node %d leads %s/%d: %s", leader, topic.Name, index, why)
}

// write stores a cut in the bucket, unless the last cut is recent and has the same content.
func (c *cutter) write(ctx context.Context, next *backup.Cut) error {
	o, img := &c.r.o, c.r.o.Metadata.Image()
	if slices.Equal(next.Decided, c.last.Decided) && reflect.DeepEqual(next.Groups, c.last.Groups) &&
		reflect.DeepEqual(next.Offline, c.last.Offline) &&
		(c.r.backupOnly() || next.Began-c.last.Began < o.Config.Load().BackupInterval.Milliseconds()) {
		return nil
	}
	if err := backup.WriteCut(ctx, o.Codecs, o.Bucket, img.BucketDirectory(), img.ClusterID(), next); err != nil {
		return err
	}
	if err := o.Backups.Confirm(ctx); err != nil { // confirm ownership, so that a cluster that takes over later finds the cut
		return err
	}
	if c.last = next; next.Number%cutsPerDeletion == 0 {
		if err := c.deleteOld(ctx); err != nil {
			c.r.log.Debug("cannot delete old cuts; a later deletion removes them", "error", err)
		}
	}
	return nil
}

// numbers returns the numbers of the cuts in the bucket.
func (c *cutter) numbers(ctx context.Context) (all []int64, err error) {
	img := c.r.o.Metadata.Image()
	for o, err := range c.r.o.Bucket.List(ctx, backup.CutsPrefix(img.BucketDirectory(), img.ClusterID()), "") {
		if err != nil {
			return nil, err
		}
		if _, number, ok := backup.ParseCutKey(img.BucketDirectory(), o.Key); ok {
			all = append(all, number)
		}
	}
	return all, nil
}

func (c *cutter) deleteOld(ctx context.Context) error {
	numbers, err := c.numbers(ctx)
	if err != nil {
		return err
	}
	img := c.r.o.Metadata.Image()
	var keys []string
	for _, number := range numbers {
		if number <= c.last.Number-cutsKept {
			keys = append(keys, backup.CutKey(img.BucketDirectory(), img.ClusterID(), number))
		}
	}
	if err := assertOlderCuts(keys, backup.CutKey(img.BucketDirectory(), img.ClusterID(), c.last.Number)); err != nil {
		return err
	}
	return c.r.delete(ctx, keys)
}

// each runs a step of a cut on all live nodes and returns their answers, including those with
// errors.
func (c *cutter) each(ctx context.Context, s *step, limit time.Duration) map[kafka.BrokerID]*answer {
	return c.eachOwn(ctx, limit, func(kafka.BrokerID) *step { return s })
}

// eachOwn is like each, but builds a separate request for each node.
func (c *cutter) eachOwn(ctx context.Context, limit time.Duration, request func(kafka.BrokerID) *step) map[kafka.BrokerID]*answer {
	o := &c.r.o
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer o.Clock.AfterFunc(limit, cancel).Stop()
	var mu sync.Mutex
	var calls sync.WaitGroup
	answers := map[kafka.BrokerID]*answer{}
	for b := range o.Metadata.Image().Brokers() {
		if b.Fenced {
			continue
		}
		calls.Go(func() {
			a := c.r.call(ctx, b.ID, request(b.ID))
			if a.Error != "" && ctx.Err() != nil {
				a.Error = fmt.Sprintf("no answer within %v", limit)
			}
			mu.Lock()
			defer mu.Unlock()
			answers[b.ID] = a
		})
	}
	calls.Wait()
	return answers
}
