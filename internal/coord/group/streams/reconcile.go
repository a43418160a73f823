package streams

import (
	"maps"
	"slices"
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
// receives those that are free. owned is what the member reports; nil if unknown.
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
		if p.State == Unrevoked { // fences commits for the tasks that the member has just given up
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

// Add enters the tasks of a member.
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

// Free reports whether who may start a task, because no other member holds a conflicting copy of
// it.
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
