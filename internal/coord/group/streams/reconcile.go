package streams

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// State is how far a member is from its target. The numbers are stored in the log.
type State int8

// The states of a member.
const (
	Stable     State = 1
	Unrevoked  State = 2 // the member must give up tasks and has not yet confirmed
	Unreleased State = 3 // the member waits for other members to give up tasks
)

// Progress is the current assignment of a member. Its maps are immutable. The zero value is that of
// a new member.
type Progress struct {
	Epoch, PreviousEpoch int32
	State                State
	Assigned, Revoking   Tasks
}

// Reached reports whether the member has exactly its part of the target assignment of an epoch.
func (p Progress) Reached(targetEpoch int32) bool { return p.State == Stable && p.Epoch == targetEpoch }

// Holds reports whether the member may be running a task, and for an active task since which epoch.
func (p Progress) Holds(t Task) (since int32, ok bool) {
	if since, ok = p.Assigned[t]; !ok {
		since, ok = p.Revoking[t]
	}
	return since, ok
}

// Next returns the member's next step towards its target. A member first gives up tasks, and then
// receives those that are free. owned has the tasks that the member reports; nil if unknown.
func (p Progress) Next(targetEpoch int32, target, owned Tasks, free func(Task) bool) (next Progress, changed bool) {
	mayRun := func(tasks Tasks) bool { return len(tasks) > 0 && (owned == nil || owned.common(tasks) > 0) }
	if p.Reached(targetEpoch) || mayRun(p.Revoking) {
		return p, false
	}
	next = Progress{Epoch: p.Epoch, PreviousEpoch: p.Epoch, State: Unrevoked, Assigned: Tasks{}, Revoking: Tasks{}}
	for t, since := range p.Assigned {
		if target.Has(t) {
			next.Assigned[t] = since
		} else {
			next.Revoking[t] = since
		}
	}
	if mayRun(next.Revoking) {
		if p.State == Unrevoked { // a new epoch refuses commits for the tasks that the member has just given up
			next.Epoch++
		}
		return next, true
	}
	next.Epoch, next.State, next.Revoking = targetEpoch, Stable, nil
	for t := range target {
		switch {
		case next.Assigned.Has(t):
		case !free(t):
			next.State = Unreleased
		case t.Role == Active:
			next.Assigned[t] = targetEpoch
		default:
			next.Assigned[t] = 0
		}
	}
	return next, next.Epoch != p.Epoch || next.PreviousEpoch != p.PreviousEpoch || next.State != p.State || !maps.Equal(next.Assigned, p.Assigned)
}

// Holder is a member and its process.
type Holder struct{ Member, Process string }

// Holders has, for each task, the members that may be running it.
type Holders map[Task][]Holder

// Add records that a member holds its assigned and revoking tasks.
func (h Holders) Add(who Holder, p Progress) {
	for _, tasks := range []Tasks{p.Assigned, p.Revoking} {
		for t := range tasks {
			h[t] = append(h[t], who)
		}
	}
}

// Remove undoes Add.
func (h Holders) Remove(who Holder, p Progress) {
	for _, tasks := range []Tasks{p.Assigned, p.Revoking} {
		for t := range tasks {
			if h[t] = slices.DeleteFunc(h[t], func(o Holder) bool { return o == who }); len(h[t]) == 0 {
				delete(h, t)
			}
		}
	}
}

// Free reports whether the holder given as who may start a task, that is, whether no other member
// holds a conflicting copy of it.
func (h Holders) Free(who Holder, t Task) bool {
	for _, role := range []Role{Active, Standby} {
		for _, o := range h[t.as(role)] {
			if o.Member != who.Member && (o.Process == who.Process || role == Active && t.Role == Active) {
				return false
			}
		}
	}
	return true
}

// Role says whether a member runs a task or keeps a standby copy.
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
