package group

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/group/assign"
)

// reconciliation computes one step of a member towards its target assignment. It has no side
// effects.
//
// Members move independently, so a partition must be revoked before it is granted. Suppose that A
// has partitions 0 and 1 in epoch 4, and B joins; the target of epoch 5 gives partition 1 to B. B
// enters epoch 5 at once, but with nothing (memberUnreleased). A is told to keep only partition 0,
// and stays in epoch 4 (memberUnrevoked) until a heartbeat reports that it has stopped reading
// partition 1. Only B's next heartbeat after that gets it. Granting it earlier would let both
// process the same records and overwrite each other's commits.
type reconciliation struct {
	targetEpoch int32
	target      assign.Assignment
	subscribed  []kafka.TopicID // topics of the member, in ascending order
	resubscribe bool            // the subscription has changed: partitions of other topics are revoked at once
	free        func(kafka.TopicPartition) bool
	owned       assign.Assignment // reported by the member
	ownedKnown  bool              // false if the member reported nothing
}

// step returns the member after the step, or mb itself if there is no change. A member reaches the
// target epoch once it has confirmed the revocation of all partitions outside its target. The
// member then receives the partitions that other members have revoked.
func (r *reconciliation) step(mb *consumerMember) *consumerMember {
	switch {
	case mb.state == memberUnknown:
		// Another version wrote this state: start again, without any unconfirmed partitions.
		next := *mb
		next.epoch = r.targetEpoch
		return r.next(&next)
	case mb.reconciledTo(r.targetEpoch) && r.resubscribe, mb.state == memberUnrevoked && r.has(mb.pending):
		return r.shrink(mb)
	case mb.reconciledTo(r.targetEpoch):
		return mb
	}
	return r.next(mb)
}

// has reports whether the member may still own any of the partitions.
func (r *reconciliation) has(a epochAssignment) bool {
	if !r.ownedKnown {
		return true
	}
	for i := range r.owned {
		for _, p := range r.owned[i].Partitions {
			if a.has(r.owned[i].Topic, p) {
				return true
			}
		}
	}
	return false
}

func (r *reconciliation) subscribes(topic kafka.TopicID) bool {
	_, ok := slices.BinarySearchFunc(r.subscribed, topic, assign.Compare)
	return ok
}

// shrink revokes the partitions of topics that the member no longer subscribes to.
func (r *reconciliation) shrink(mb *consumerMember) *consumerMember {
	if !r.resubscribe {
		return mb
	}
	kept, revoked := mb.assigned.split(func(tp kafka.TopicPartition) bool { return r.subscribes(tp.Topic) })
	if len(revoked) == 0 {
		return mb
	}
	next := *mb
	next.previousEpoch, next.assigned = mb.epoch, kept
	if pending := mb.pending.union(revoked); r.has(pending) {
		next.state, next.pending = memberUnrevoked, pending
	}
	return &next
}

// next moves the member towards the target as far as possible.
func (r *reconciliation) next(mb *consumerMember) *consumerMember {
	var target assign.Assignment
	for i := range r.target {
		if r.subscribes(r.target[i].Topic) {
			target = append(target, r.target[i])
		}
	}
	next := *mb
	next.previousEpoch = mb.epoch
	kept, revoked := mb.assigned.split(func(tp kafka.TopicPartition) bool { return target.Has(tp.Topic, tp.Partition) })
	next.assigned = kept
	if len(revoked) > 0 && r.has(revoked) {
		next.state, next.pending = memberUnrevoked, revoked
		return &next
	}
	var granted epochAssignment
	next.state, next.pending, next.epoch = memberStable, nil, r.targetEpoch
	for i := range target {
		for _, p := range target[i].Partitions {
			tp := kafka.TopicPartition{Topic: target[i].Topic, Partition: p}
			switch {
			case kept.has(tp.Topic, p):
			case r.free(tp):
				granted = granted.add(tp, r.targetEpoch)
			default:
				next.state = memberUnreleased
			}
		}
	}
	next.assigned = kept.union(granted)
	return &next
}

// sameAssignment reports whether two versions of a member have the same assignmentRecord.
func (mb *consumerMember) sameAssignment(o *consumerMember) bool {
	return mb.epoch == o.epoch && mb.previousEpoch == o.previousEpoch && mb.state == o.state &&
		mb.assigned.equal(o.assigned) && mb.pending.equal(o.pending)
}
