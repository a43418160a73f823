package intake

import (
	"iter"
	"math"
	"math/bits"
	"time"
)

// A window is the sum of the bytes that a replica has made durable, each fading with the time since
// its admission. If appends take 0.1 s, they count almost in full, and each round doubles the
// window. If they take 5 s, they count for a quarter, and it shrinks. It settles where they take
// about two seconds. When the replica stalls or has nothing to do, the window fades to windowMin,
// with which a new node begins, too.
//
// Fading from the acknowledgement instead would not do. A disk that acknowledges a whole window
// with one sync would earn it anew each time, however long that took.
//
// That sum needs seconds to build up, during which the WAL sees no backlog and writes everything
// twice. So a window also jumps to what one round proves: a disk that has written 1 MB within 0.5 s
// can write 4 MB in two seconds.
//
// A replica whose delay does not come from its backlog gets more than its window; see pace.go.
const (
	// fadeTime is the time in which bytes fade to 1/e.
	fadeTime = 3500 * time.Millisecond
	// settleTime is the time that appends take in a settled window.
	settleTime = 2 * time.Second
	// jumpMax limits a jump to a multiple of the round, which a disk's cache may have absorbed.
	jumpMax = 8
	// timeoutFull is the shortest timeout for which the whole window counts, and franz-go's
	// default. A request with half that timeout gets half the window.
	timeoutFull = 10 * time.Second
	// leftFull is the part of its timeout that a request must have left to get the whole window. A
	// backlog that is fine for new requests is too much for old ones if the disk slows down.
	leftFull = 0.8

	windowMin = 768 << 10 // one batch of the usual maximum size fills it
	// windowMax is what a disk has to work off if it suddenly becomes slow. It leaves the WAL
	// enough of a backlog to write it only once.
	windowMax = 48 << 20
	// batchMin is the least number of bytes that a batch counts for, which bounds the number of
	// appends that the gate follows.
	batchMin = 512
)

// Replicas is a set of replicas, with a bit for each; see [Partition].
type Replicas = uint64

// ownDisk is the number of the bit that stands for the node itself.
const ownDisk = 0

// members returns the numbers of a set's bits.
func members(set Replicas) iter.Seq[int] {
	return func(yield func(int) bool) {
		for left := set; left != 0; left &= left - 1 {
			if !yield(bits.TrailingZeros64(left)) {
				return
			}
		}
	}
}

// A lane has one window for each replica.
type lane struct {
	pending [64]int64   // bytes that each replica has yet to make durable
	recent  [64]float64 // bytes that it has made durable, faded
	queued  Replicas    // a request waits for these windows, and must not be overtaken
	rounds  [64]round

	least, most float64 // the limits of a window
}

// round is what a replica has made durable since the last update.
type round struct {
	bytes int64
	took  time.Duration // since the first of them was admitted
}

// A batch takes the first of these lanes that it may use and that has room.
const (
	mainLane = iota
	// smallLane is for requests of up to smallBytes, so that light producers do not wait behind
	// heavy ones.
	smallLane
	// sideLane is for partitions that have nothing in the main lane. If one partition is stuck with
	// the whole main window, the others go on here.
	sideLane
	laneCount

	smallBytes = 64 << 10
)

func newLanes() [laneCount]lane {
	lesser := lane{least: windowMin / 4, most: windowMax / 6}
	return [...]lane{mainLane: {least: windowMin, most: windowMax}, smallLane: lesser, sideLane: lesser}
}

// hasRoom reports whether a replica's window has room, if only a part of what it has earned counts.
// The last batch may exceed a window, so that batches of any size get in.
func (l *lane) hasRoom(replica int, part float64) bool {
	return float64(l.pending[replica]) < l.least+part*l.recent[replica]
}

// deep reports whether one of the replicas has more to do than a few batches.
func (l *lane) deep(among Replicas) bool {
	for ; among != 0; among &= among - 1 {
		if l.pending[bits.TrailingZeros64(among)] >= 8*windowMin {
			return true
		}
	}
	return false
}

// add adds to the pending bytes of replicas. bytes may be negative.
func (l *lane) add(to Replicas, bytes int64) {
	for ; to != 0; to &= to - 1 {
		l.pending[bits.TrailingZeros64(to)] += bytes
	}
}

// durable counts pending bytes that replicas have made durable, age after their admission.
func (l *lane) durable(on Replicas, bytes int64, age time.Duration) {
	for ; on != 0; on &= on - 1 {
		i := bits.TrailingZeros64(on)
		l.pending[i] -= bytes
		r := &l.rounds[i]
		r.bytes += bytes
		r.took = max(r.took, age, settleTime/jumpMax)
		proven := float64(r.bytes)*settleTime.Seconds()/r.took.Seconds() - l.least
		sum := l.recent[i] + float64(bytes)*faded(age)
		l.recent[i] = min(max(sum, proven), l.most-l.least)
	}
}

// fade shrinks the windows by the time that has passed, and begins a round.
func (l *lane) fade(passed time.Duration) {
	clear(l.rounds[:])
	factor := faded(passed)
	for i := range l.recent {
		l.recent[i] *= factor
	}
}

// faded returns the part of a number of bytes that still counts after d.
func faded(d time.Duration) float64 { return math.Exp(-d.Seconds() / fadeTime.Seconds()) }

// recentPart returns the part of an interval's events that fall into its last fadeTime.
func recentPart(d time.Duration) float64 { return fadeTime.Seconds() / max(d, fadeTime).Seconds() }
