package streams

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/lists"
)

// Status tells members why the group does not run normally.
type Status = kmsg.StreamsGroupHeartbeatResponseStatus

// The codes of a Status.
const (
	StaleTopology int8 = iota
	MissingSourceTopics
	IncorrectlyPartitionedTopics
	MissingInternalTopics
	ShutdownApplication
	AssignmentDelayed
)

// Statusf returns a status with a formatted detail.
func Statusf(code int8, format string, args ...any) *Status {
	return &Status{StatusCode: code, StatusDetail: fmt.Sprintf(format, args...)}
}

// Layout is a topology applied to the topics of a cluster. It is immutable.
type Layout struct {
	Problem *Status          // why there are no tasks; nil if the application can run
	Missing []kmsg.TopicInfo // the internal topics to create, sorted, with partition counts
	Tasks   map[string]int32 // number of tasks by subtopology; nil if Problem is set
}

// Layout decides the partition counts of internal topics and the number of tasks. partitions
// returns the partition count of a topic, 0 if the topic does not exist.
func (t *Topology) Layout(partitions func(topic string) int32) *Layout {
	var sources []string
	for i := range t.Subtopologies {
		sources = append(sources, t.Subtopologies[i].SourceTopics...)
	}
	if absent := slices.DeleteFunc(sources, func(name string) bool { return partitions(name) > 0 }); len(absent) > 0 {
		return &Layout{Problem: Statusf(MissingSourceTopics, "Source topics %s are missing.", Summary(lists.Set(absent)))}
	}
	counts, tasks := t.inputCounts(partitions), map[string]int32{}
	var missing []kmsg.TopicInfo
	for i := range t.Subtopologies {
		s := &t.Subtopologies[i]
		for _, g := range s.CopartitionGroups {
			if problem := copartition(s, g, counts, partitions); problem != nil {
				return &Layout{Problem: problem}
			}
		}
		n := t.widestInput(s, counts)
		tasks[s.SubtopologyID] = n
		for _, topic := range slices.Concat(s.RepartitionSourceTopics, s.StateChangelogTopics) {
			topic.NumPartitions = cmp.Or(counts[topic.Topic], n) // a source topic can serve as a changelog
			if found := partitions(topic.Topic); found == 0 {
				missing = append(missing, topic)
			} else if found != topic.NumPartitions {
				return &Layout{Problem: Statusf(IncorrectlyPartitionedTopics,
					"Existing topic %s has different number of partitions: expected %d, found %d", topic.Topic, topic.NumPartitions, found)}
			}
		}
	}
	if len(missing) == 0 {
		return &Layout{Tasks: tasks}
	}
	slices.SortStableFunc(missing, func(a, b kmsg.TopicInfo) int { return strings.Compare(a.Topic, b.Topic) })
	missing = slices.CompactFunc(missing, func(a, b kmsg.TopicInfo) bool { return a.Topic == b.Topic })
	return &Layout{Missing: missing, Problem: Statusf(MissingInternalTopics, "Internal topics are missing: %s", Summary(Names(missing)))}
}

// inputCounts returns the partition counts of source and repartition topics. Unless the application
// sets it, a repartition topic gets the count of its first writer's input.
func (t *Topology) inputCounts(partitions func(topic string) int32) map[string]int32 {
	counts := map[string]int32{}
	var writers []*Subtopology
	for i := range t.Subtopologies {
		s := &t.Subtopologies[i]
		for _, r := range s.RepartitionSourceTopics {
			counts[r.Topic] = r.NumPartitions
		}
		for _, name := range s.SourceTopics {
			counts[name] = partitions(name)
		}
		writers = append(writers, s)
	}
	for {
		var waiting []*Subtopology
		for _, s := range writers {
			n := t.widestInput(s, counts)
			if n == 0 {
				waiting = append(waiting, s)
				continue
			}
			for _, name := range s.RepartitionSinkTopics {
				counts[name] = cmp.Or(counts[name], n)
			}
		}
		if len(waiting) == len(writers) {
			return counts
		}
		writers = waiting
	}
}

func (t *Topology) widestInput(s *Subtopology, counts map[string]int32) (n int32) {
	for _, name := range t.inputs[s.SubtopologyID] {
		n = max(n, counts[name])
	}
	return n
}

// copartition gives all topics of a join the same partition count in counts. Source topics, and
// repartition topics with an explicit count, must agree and determine it. If there are none, the
// largest count wins.
func copartition(s *Subtopology, g CopartitionGroup, counts map[string]int32, partitions func(string) int32) *Status {
	var fixed, flexible []string
	var n int32
	for _, i := range g.SourceTopics {
		fixed = append(fixed, s.SourceTopics[i])
	}
	for _, i := range g.RepartitionSourceTopics {
		if r := &s.RepartitionSourceTopics[i]; r.NumPartitions > 0 {
			fixed = append(fixed, r.Topic)
		} else {
			flexible, n = append(flexible, r.Topic), max(n, cmp.Or(partitions(r.Topic), counts[r.Topic]))
		}
	}
	if len(fixed) > 0 {
		n = counts[fixed[0]]
	}
	if slices.ContainsFunc(fixed, func(name string) bool { return counts[name] != n }) {
		rows := lists.Map(lists.Set(fixed), func(name string) string { return fmt.Sprintf("%s=%d", name, counts[name]) })
		// Java clients refuse strings of 32 KiB.
		return Statusf(IncorrectlyPartitionedTopics, "Following topics do not have the same number of partitions: [{%.8000s}]", strings.Join(rows, ", "))
	}
	for _, name := range flexible {
		counts[name] = n
	}
	return nil
}

// Summary shortens a list of topics for the detail of a Status.
func Summary(topics []string) string {
	const shown = 3
	if len(topics) <= shown {
		return strings.Join(topics, ", ")
	}
	return fmt.Sprintf("%s and %d additional topics", strings.Join(topics[:shown], ", "), len(topics)-shown)
}
