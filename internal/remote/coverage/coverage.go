package coverage

import "chronik/internal/base/kafka"

// Coverage says how far the bucket's objects cover a partition's log. Each zero field is the
// cautious answer: a caller that knows less waits longer, and deletes less.
type Coverage struct {
	Off     bool // the topic is deleted, or its records do not go to the bucket
	Tiered  bool // the segment objects are tiered storage, not a backup copy of the local log
	Closing bool // the topic is being deleted, and accepts no more records

	// Uploaded is the end of the segment objects that a restore uses.
	Uploaded kafka.Offset
	// InCut is the offset below which the bucket has each transaction in all of its partitions.
	InCut kafka.Offset
	Packs Packs
	Log   *Log // nil unless the partition's leader has told it
}

// Log is the range of offsets that a partition's leader has, including those in tiered storage.
type Log struct{ Start, End kafka.Offset }

// Packs says how far a partition's records are in packs.
type Packs struct {
	State PackState
	End   kafka.Offset // valid if State is Current
}

// PackState says whether a partition's leader writes its records in packs, or what it waits for.
type PackState uint8

// The states of a partition's packs.
const (
	// Unknown means that a new leader has yet to find where the earlier packs end.
	Unknown PackState = iota
	// Current means that the packs follow the log.
	Current
	// AwaitsCopy means that the packs continue once the backup copy has caught up, after compaction
	// or a large backlog. The log has no transactions; if it gets one, the copy waits for a cut.
	AwaitsCopy
	// AwaitsFirstCopy is for a log that lost tombstones before it was backed up. Packs cannot have
	// such a log, and its copy cannot wait for a cut, because cuts wait for the partition.
	AwaitsFirstCopy
)

func (p Packs) reach(end kafka.Offset) bool { return p.State == Current && p.End >= end }

// MayUpload reports whether a closed segment that ends at end may be uploaded, in a cluster that
// writes packs. transactions says whether the log has any.
//
// A backup copy waits for the packs, because compaction may run up to the end of the copy, and must
// not remove records that the packs have yet to read.
//
// Transactions wait for a cut. Suppose that one writes to partitions A and B, A's segment is
// uploaded with the commit marker, and the cluster is lost before B's leader writes a pack. A
// restore cannot change segment objects, so it would commit the transaction in A and lack it in B.
func (c Coverage) MayUpload(end kafka.Offset, transactions bool) bool {
	switch {
	case c.Tiered:
	case c.Packs.State == AwaitsFirstCopy:
		return true
	case c.Packs.State == AwaitsCopy, c.Closing:
	case !c.Packs.reach(end):
		return false
	}
	return !transactions || end <= c.InCut
}

// MayPin reports whether a segment that waits for a cut may be uploaded anyway, to free disk space.
// A metadata.Pin then hides it from restores, so the packs must have its records.
func (c Coverage) MayPin(end kafka.Offset) bool { return c.Tiered && c.Packs.reach(end) }

// Needs reports whether the bucket still needs packs for the partition's records below end. It does
// not if each of them is in a segment object, was deleted, or was truncated in an unclean election.
//
// c.Log must have been read after the packs were written, from their writer or a later leader.
// Otherwise a log that has grown since would look truncated.
func (c Coverage) Needs(end kafka.Offset) bool {
	switch {
	case c.Off:
		return false
	case c.Log == nil:
		return end > c.Uploaded
	}
	return min(end, c.Log.End) > max(c.Uploaded, c.Log.Start)
}
