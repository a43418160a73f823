package group

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	logs "chronik/internal/cluster/bounds"
	"chronik/internal/coord/coordinator"
	"chronik/internal/storage/log"
	"chronik/internal/testing/coordtest"
)

// printTags formats the tags of an offset's record that only chronik has.
func printTags(tags *kmsg.Tags) (out string) {
	var marked, asOf string
	tags.Each(func(tag uint32, content []byte) {
		switch tag {
		case markedTag:
			marked = " marked"
		case asOfTag:
			asOf = fmt.Sprint(" as-of=", int32(binary.BigEndian.Uint32(content)))
		}
	})
	return marked + asOf
}

// fakeLeaders are the leaders of the partitions in a script. They answer when the script says so.
type fakeLeaders struct {
	bounds  map[kafka.TopicPartition]logs.Bounds
	history map[kafka.TopicID][]kafka.EpochOffset // all partitions of a topic have the same
	asked   []func(tx *coordinator.Tx, silent bool)
	times   []int64 // of the records in the script's log
}

// runLeaders runs the commands for the logs of partitions.
func (s *script) runLeaders(a args) bool {
	switch a.Cmd {
	case "leaders": // as the first command; with "lowers", offsets also get leader epochs
		s.limits.Marks, s.limits.Lowers = true, a.HasArg("lowers")
		s.leaders = &fakeLeaders{}
		s.connectLeaders()
	case "log": // ends=(t-0@5) starts=(t-0@5); by default, a log is empty at offset 0
		for _, p := range positions(a.vals("ends")) {
			put(&s.leaders.bounds, p.Partition, logs.Bounds{Start: s.leaders.bounds[p.Partition].Start, End: p.Offset})
		}
		for _, p := range positions(a.vals("starts")) {
			put(&s.leaders.bounds, p.Partition, logs.Bounds{Start: p.Offset, End: s.leaders.bounds[p.Partition].End})
		}
	case "elect": // topic=t at=30 begins an epoch at that offset; clean, leaderless, silent for no event
		s.elect(a)
	case "answer": // silent for no answer in time
		asked := s.leaders.asked
		s.leaders.asked = nil
		fmt.Fprintf(&s.out, "%d asked\n", len(asked))
		for _, answer := range asked {
			s.do(func(tx *coordinator.Tx) { answer(tx, a.HasArg("silent")) })
		}
	default:
		return false
	}
	return true
}

func (s *script) elect(a args) {
	name := a.str("topic", "t")
	next := &fakeTopics{offset: s.topics.offset + 1, topics: maps.Clone(s.topics.topics)}
	topic := next.topics[name]
	topic.epochs.Current++
	topic.epochs.Led = !a.HasArg("leaderless")
	if topic.epochs.Led {
		start := kafka.EpochOffset{Epoch: topic.epochs.Current, Offset: kafka.Offset(a.num("at", 0))}
		cutOff := func(e kafka.EpochOffset) bool { return e.Offset >= start.Offset }
		put(&s.leaders.history, topic.id, append(slices.DeleteFunc(s.leaders.history[topic.id], cutOff), start))
	}
	if topic.epochs.Led && !a.HasArg("clean") {
		topic.epochs.Doubtful = topic.epochs.Current
	}
	next.topics[name], s.topics = topic, next
	if !a.HasArg("silent") {
		s.do(func(tx *coordinator.Tx) { s.m.applyTopicChanges(tx, &topicChanges{elected: true, view: next}) })
		s.advance(0)
	}
}

// connectLeaders lets a new machine ask the leaders, which forget what its predecessor has asked.
func (s *script) connectLeaders() {
	l, m := s.leaders, s.m
	if l == nil {
		return
	}
	l.asked = nil
	s.limits.Beyond = func(tp kafka.TopicPartition, at kafka.Offset) bool {
		b, local := l.bounds[tp]
		return local && at > b.End
	}
	m.announce = func(group, what string) { fmt.Fprintf(&s.out, "timeline %s: %s\n", group, what) }
	m.askBounds = func(wanted []kafka.TopicPartition, then boundsFound) {
		l.asked = append(l.asked, func(tx *coordinator.Tx, silent bool) {
			found := map[kafka.TopicPartition]logs.Bounds{}
			for _, tp := range wanted {
				if !silent {
					found[tp] = l.bounds[tp]
				}
			}
			then(tx, found)
		})
	}
	m.askEpochEnds = func(queries []logs.EpochQuery) {
		l.asked = append(l.asked, func(tx *coordinator.Tx, silent bool) {
			ends := map[logs.EpochQuery]kafka.Offset{}
			for _, q := range queries {
				if !silent {
					ends[q] = log.EndOfEpoch(l.history[q.ID.Topic], q.Earlier, 0, l.bounds[q.ID].End).Offset
				}
			}
			m.checked(tx, ends)
		})
	}
}

// performed does what a shard does after an operation, in a script with leaders.
func (s *script) performed(records []coordinator.Record) {
	if s.leaders == nil {
		return
	}
	s.m.performed(records, s.Now)
	for len(s.leaders.times) < len(s.Log) {
		s.leaders.times = append(s.leaders.times, s.Now.UnixMilli())
	}
}

// replay loads the log; in a script with leaders, with the times of its records.
func (s *script) replay() error {
	if s.leaders == nil {
		return coordtest.Replay(s.m, s.Log)
	}
	for i, rec := range s.Log {
		replayed := coordinator.Replayed{Record: rec, Offset: kafka.Offset(i), ProducerID: kafka.NoProducerID}
		replayed.Millis = s.leaders.times[i]
		if err := s.m.Replay(replayed); err != nil {
			return err
		}
	}
	return nil
}
