package records

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync/atomic"

	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/record"
	"chronik/internal/base/wire"
)

// A response holds several copies of a record until its client has read it, and a batch of a few
// kilobytes can have a record of 200 MiB. So only one reader at a time copies large records.
//
// A reader waits for that turn with empty hands: it ends its scan before the record, and continues
// there afterwards. If it kept the decompressed batch, the reader that has the turn might wait for
// that memory. A small record whose schema makes it large shows that only once it is decoded. Its
// JSON is then dropped, and decoded again after the wait.
const (
	largeBytes = 4 << 20 // shrinks with the memory limit, down to largeLeast
	largeLeast = 1 << 20
	// recordShare is the part of the memory limit that a record in a response may take. As escaped
	// JSON, and while buffers grow, it needs up to ten times its size. Below a limit of 2 GiB,
	// Produce accepts no larger batch.
	recordShare = 16
)

// errNoTurn ends a scan that has to wait for the turn.
var errNoTurn = errors.New("another reader copies a large record")

// turn is a reader's claim to copy large records. The scanners of a page share it.
type turn struct {
	held   atomic.Bool
	missed atomic.Int64 // counts the decoded records that were dropped for lack of the turn
	asking *wire.Budget // admits one scanner at a time to the node's queue
}

// takeTurn waits for the turn, unless the reader has it. It returns false once done is closed.
func (r *Reader) takeTurn(done <-chan struct{}) bool {
	if r.turn.held.Load() {
		return true
	}
	if r.turn.asking.Acquire(1, done) != nil {
		return false
	}
	defer r.turn.asking.Release(1)
	if !r.turn.held.Load() && r.turns.Acquire(1, done) != nil {
		return false
	}
	r.turn.held.Store(true)
	return true
}

// Release lets other readers copy large records. Call it once the results of [Reader.Page] or
// [Reader.One] have been sent.
func (r *Reader) Release() {
	if r.turn.held.Swap(false) {
		r.turns.Release(1)
	}
}

// copying calls scan, which must ask mayCopy before it copies a record, and after false must end
// with the record unread. The same holds for a record that describe does not return. If the record
// needs the turn, copying waits and calls scan again.
func (r *Reader) copying(ctx context.Context, scan func(mayCopy visitor) error) error {
	for {
		var refused error
		missed := r.turn.missed.Load()
		err := scan(func(v *record.View) bool {
			refused = r.admit(v)
			return refused == nil
		})
		if refused == nil && r.turn.missed.Load() != missed { // if another scanner has missed it, this one ends again
			refused = errNoTurn
		}
		if err != nil || refused != errNoTurn {
			return cmp.Or(err, refused)
		}
		if !r.takeTurn(ctx.Done()) {
			return ctx.Err()
		}
	}
}

// admit returns an error if the reader may not copy a record now. It does not wait.
func (r *Reader) admit(v *record.View) error {
	size := r.copyBytes(v)
	if r.InPlace || !r.isLarge(size) {
		return nil
	}
	if most := r.recordMax(); size > most {
		return kafka.ErrMessageTooLarge.With("the record at offset %d exceeds the %d MiB that the node's memory limit allows in a response; "+
			"read its start with the parameter cut, or all of it with chronik consume", v.Offset, most>>20)
	}
	if !r.tryTurn() {
		return errNoTurn
	}
	return nil
}

// tryTurn is like takeTurn, but does not wait.
func (r *Reader) tryTurn() bool {
	now := make(chan struct{})
	close(now)
	return r.takeTurn(now)
}

// mayKeep reports whether the reader may keep a described record of that size. It does not wait.
func (r *Reader) mayKeep(size int) bool {
	if !r.isLarge(int64(size)) || r.tryTurn() {
		return true
	}
	r.turn.missed.Add(1)
	return false
}

func (r *Reader) isLarge(size int64) bool {
	return size > max(r.o.Memory.Scale(largeBytes), largeLeast)
}

// recordMax returns the size of the largest record in a response.
func (r *Reader) recordMax() int64 {
	if r.o.Memory <= 0 {
		return math.MaxInt64
	}
	return int64(max(r.o.Memory, memory.Least)) / recordShare
}

// copyBytes returns roughly how much of a record the reader copies.
func (r *Reader) copyBytes(v *record.View) int64 {
	headers := 0
	for name, value := range v.Headers() {
		headers += len(name) + len(value) + headerBytes
	}
	if r.Cut == 0 {
		return int64(len(v.Key) + len(v.Value) + headers)
	}
	return int64(min(len(v.Key), r.Cut) + min(len(v.Value), r.Cut) + min(headers, r.Cut))
}
