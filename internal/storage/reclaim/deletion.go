package reclaim

import (
	"context"
	"math"

	"chronik/internal/base/kafka"
)

// NoHold is the value of a Deletion's hold that keeps no record.
const NoHold kafka.Offset = math.MaxInt64

// A Deletion is a proposal to raise a log's start, with what this node knows about it.
// The Deleter decides what each hold stops.
type Deletion struct {
	Below kafka.Offset
	Early bool           // the records have not expired, but a disk is short of space
	For   kafka.BrokerID // with Early, the node that has this disk

	Queued  kafka.Offset // a queue holds the records from here on; see queuedFrom
	Unsaved kafka.Offset // the backup is still expected to get those from here on; see unsavedFrom
}

// Expired returns the proposal to delete records that nothing holds.
func Expired(below kafka.Offset) Deletion {
	return Deletion{Below: below, Queued: NoHold, Unsaved: NoHold}
}

// early returns the proposal to delete records for the sake of this node's disk.
func (n *node) early(below kafka.Offset) Deletion {
	return Deletion{Below: below, Early: true, For: kafka.BrokerID(n.o.NodeID), Queued: NoHold, Unsaved: NoHold}
}

// A Request is a full follower's wish that its leader delete records early.
type Request struct {
	Below  kafka.Offset
	DryRun bool
}

// A Deleter decides on the deletions that this package proposes, and carries them out.
type Deleter interface {
	// Permit returns how far the start may be raised now.
	Permit(Deletion) kafka.Offset
	// Delete calls SetLogStart, as far as the deletion is still permitted.
	Delete(context.Context, Deletion) error
	// Needed reports whether the partition's producers stop unless this disk, which is cramped,
	// gets space.
	Needed() bool
	// Ask returns the result of the leader's [Relief.DeleteFor], or else the log's start.
	Ask(context.Context, Request) kafka.Offset
}

// SetDeleter sets the Deleter. Without one, neither retention nor a short disk deletes anything.
func (s *State) SetDeleter(d Deleter) { s.deleter.Store(&d) }

func permit(p Partition, d Deletion) kafka.Offset {
	if deleter := p.State().deleter.Load(); deleter != nil && d.Below > p.LogStart() {
		return (*deleter).Permit(d)
	}
	return min(d.Below, p.LogStart())
}

func propose(p Partition, d Deletion) error {
	if err := p.AssertConfigured(); err != nil {
		return err
	}
	if deleter := p.State().deleter.Load(); deleter != nil {
		return (*deleter).Delete(context.Background(), d)
	}
	return nil
}

func needed(p Partition) bool {
	deleter := p.State().deleter.Load()
	return deleter != nil && (*deleter).Needed()
}

func ask(p Partition, r Request) kafka.Offset {
	if deleter := p.State().deleter.Load(); deleter != nil {
		return (*deleter).Ask(context.Background(), r)
	}
	return p.LogStart()
}
