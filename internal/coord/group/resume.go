package group

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	logs "chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
)

// A member without a usable offset starts by auto.offset.reset, usually at the end. A pause gives
// all partitions an offset, but two things can happen while it lasts:
//
//   - Retention overtakes an offset. Suppose that the group is at 100, and the log now has 500 to
//     900. The member would get OFFSET_OUT_OF_RANGE and go to 900, which loses 400 more records.
//   - A topic is created that matches a classic member's subscription. The member names it only
//     once it exists, so it does not count as new (new_partitions.go).
//
// Just before the pause ends, both get the offset of the oldest record.
//
// Members may also subscribe to an older topic during the pause. An empty partition then gets its
// start offset at once, which is right for any auto.offset.reset. For one with records, the right
// offset depends on that setting, which no request shows. The resume names such partitions.

// prepareWait bounds PrepareResume, because a pause must be able to end without a coordinator.
const prepareWait = 5 * time.Second

// Overtaken is a committed offset that lay before the start of its log, and was moved there.
type Overtaken struct {
	Position
	From kafka.Offset
}

// Resumption has the offsets that PrepareResume has written, or would write.
type Resumption struct {
	Started   []Position // in partitions that were created during the pause
	Overtaken []Overtaken
	// Uncommitted are the partitions in which members will start by auto.offset.reset.
	Uncommitted []kafka.TopicPartition
}

// PrepareResume makes a paused group continue at the oldest record wherever its members would
// otherwise start by auto.offset.reset. If leaders do not respond, it prepares the other
// partitions, and returns their offsets with an error.
func (s *Service) PrepareResume(ctx context.Context, id string, finder *logs.Finder, dryRun bool) (Resumption, error) {
	ctx, cancel := context.WithTimeout(ctx, prepareWait)
	defer cancel()
	status, err := s.Operate(ctx, &Operation{Group: []byte(id)})
	if errors.Is(err, kafka.ErrGroupIDNotFound) { // after a restore, a pause may lack its group
		return Resumption{}, nil
	}
	if err != nil || !status.Paused || status.Unfit != "" {
		return Resumption{}, err
	}
	img := s.opts.Store.Image()
	topics := imageTopics{img}
	pausedAt := kafka.Offset(img.ConfigChangedAt(metadata.Resource{Type: metadata.PauseResource, Name: id}))
	uncommitted := map[kafka.TopicPartition]bool{}
	for _, tp := range status.Uncommitted {
		uncommitted[tp] = true
	}
	var done Resumption
	var wanted []kafka.TopicPartition
	for _, name := range slices.Concat(status.Topics, status.Awaiting) {
		topic, _ := topics.ID(name)
		for p := range topics.Partitions(name) {
			tp := kafka.TopicPartition{Topic: topic, Partition: p}
			if !uncommitted[tp] || topics.Created(name, p) > pausedAt && !topics.Restored(name, p) {
				wanted = append(wanted, tp)
			} else {
				done.Uncommitted = append(done.Uncommitted, tp)
			}
		}
	}
	op := &Operation{Group: []byte(id), DryRun: dryRun}
	found := finder.AtLeaders(ctx, wanted)
	for _, tp := range wanted {
		switch log, known := found[tp]; {
		case known && uncommitted[tp]:
			op.Starts = append(op.Starts, Position{tp, log.Start})
		case known && log.Start > 0:
			op.Oldest = append(op.Oldest, Position{tp, log.Start})
		}
	}
	var unchecked error
	if n := len(wanted) - len(found); n > 0 {
		unchecked = kafka.ErrLeaderNotAvailable.With("no leader has responded for %s", human.Count(n, "partition"))
	}
	if len(done.Uncommitted) > 0 && !dryRun {
		s.reportUncommitted(id, topics, done.Uncommitted, unchecked == nil)
	}
	if len(op.Starts)+len(op.Oldest) == 0 {
		return done, unchecked
	}
	if status, err = s.Operate(ctx, op); err != nil {
		return done, err
	}
	done.Started = op.Starts
	done.Overtaken = status.Overtaken
	return done, unchecked
}

// reportUncommitted names the partitions that a resume leaves without an offset, since no command
// does if the pause ends by itself. An incomplete attempt is repeated, so it is only logged.
func (s *Service) reportUncommitted(id string, topics imageTopics, all []kafka.TopicPartition, complete bool) {
	places := lists.Map(all, func(tp kafka.TopicPartition) string {
		return fmt.Sprintf("%s/%d", topicName(topics, tp.Topic), tp.Partition)
	})
	what := "the group has no offset in " + human.List(places, 3) + ", and starts there by auto.offset.reset"
	s.opts.Logger.Warn("a paused group may skip the records of its pause", "group", id, "cause", what)
	if complete {
		s.announce(id, what)
	}
}

// startEmpty gives the empty partitions of a topic their start offsets, unless they have an offset.
func (m *Machine) startEmpty(group, topic string) {
	wanted := m.withoutOffset(group, topic)
	if m.askBounds == nil || len(wanted) == 0 {
		return
	}
	m.askBounds(wanted, func(tx *coordinator.Tx, found map[kafka.TopicPartition]logs.Bounds) {
		if m.checkHasOffsets(group) == nil {
			var q quietTopic
			q.addEmpty(found)
			m.startQuiet(tx, group, topic, &q)
		}
	})
}

// overtaken returns the committed offsets of a paused group that lie before the oldest records. An
// open transaction's offset may still replace one, and then stays.
func (m *Machine) overtaken(id string, oldest []Position) (all []Overtaken) {
	if w := m.withheld[id]; w == nil || !w.paused {
		return nil
	}
	topics := m.topics()
	for _, first := range oldest {
		name, _ := topics.ByID(first.Partition.Topic)
		at, has := m.committedAt(id, first.Partition)
		if has && at < first.Offset && !m.unstable(id, name, first.Partition.Partition) {
			all = append(all, Overtaken{Position: first, From: at})
		}
	}
	return all
}

// moveOvertaken commits the oldest records' offsets. The group's lag then no longer shows the loss,
// so the log and the timeline do.
func (m *Machine) moveOvertaken(tx *coordinator.Tx, id string, all []Overtaken) {
	if len(all) == 0 {
		return
	}
	topics := m.topics()
	for _, o := range all {
		name, _ := topics.ByID(o.Partition.Topic)
		m.writeOffset(tx, id, name, o.Position)
	}
	places := lists.Map(all, func(o Overtaken) string {
		name, _ := topics.ByID(o.Partition.Topic)
		return fmt.Sprintf("%s/%d from offset %d to %d", name, o.Partition.Partition, o.From, o.Offset)
	})
	what := "unread records were deleted, so the resume moved " + human.List(places, 3)
	tx.OnCommit(func() { m.logger.Warn("a paused group has lost records", "group", id, "cause", what) })
	m.addToTimeline(tx, id, what)
}
