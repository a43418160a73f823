package streams

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Role is what a member does with a task.
type Role int8

// An active task processes records. A standby task keeps a copy of the task's state.
const (
	Active Role = iota
	Standby
)

// Task is a partition of a subtopology in one role.
type Task struct {
	Subtopology string
	Partition   int32
	Role        Role
}

// String returns the task's name in the logs of Kafka Streams.
func (t Task) String() string {
	if t.Role == Standby {
		return t.as(Active).String() + " (standby)"
	}
	return fmt.Sprintf("%s_%d", t.Subtopology, t.Partition)
}

func (t Task) as(role Role) Task {
	t.Role = role
	return t
}

// Tasks is a set of tasks. In a [Progress], the value of an active task is the member epoch in
// which the member received it; other values are 0.
type Tasks map[Task]int32

// TasksOf returns the tasks of a request or response; nil if it omits them.
func TasksOf(active, standby []kmsg.TaskIDs) Tasks {
	if active == nil {
		return nil
	}
	tasks := Tasks{}
	for role, rows := range [][]kmsg.TaskIDs{Active: active, Standby: standby} {
		for _, row := range rows {
			for _, p := range row.Partitions {
				tasks[Task{row.SubtopologyID, p, Role(role)}] = 0
			}
		}
	}
	return tasks
}

// Sorted returns the tasks by role, subtopology and partition.
func (s Tasks) Sorted() []Task {
	return slices.SortedFunc(maps.Keys(s), func(a, b Task) int {
		return cmp.Or(cmp.Compare(a.Role, b.Role), compareIDs(a.Subtopology, b.Subtopology), cmp.Compare(a.Partition, b.Partition))
	})
}

// Rows returns the tasks with a role, sorted. The result is not nil.
func (s Tasks) Rows(role Role) []kmsg.TaskIDs {
	rows := []kmsg.TaskIDs{}
	for _, t := range s.Sorted() {
		if t.Role != role {
			continue
		}
		if len(rows) == 0 || rows[len(rows)-1].SubtopologyID != t.Subtopology {
			rows = append(rows, kmsg.TaskIDs{SubtopologyID: t.Subtopology})
		}
		last := &rows[len(rows)-1]
		last.Partitions = append(last.Partitions, t.Partition)
	}
	return rows
}

// Has reports whether the set has the task.
func (s Tasks) Has(t Task) bool {
	_, ok := s[t]
	return ok
}

// Covers reports whether the set has all tasks of other.
func (s Tasks) Covers(other Tasks) bool { return s.common(other) == len(other) }

// Same reports whether both sets have the same tasks.
func (s Tasks) Same(other Tasks) bool { return len(s) == len(other) && s.Covers(other) }

func (s Tasks) common(other Tasks) (n int) {
	for t := range other {
		if s.Has(t) {
			n++
		}
	}
	return n
}
