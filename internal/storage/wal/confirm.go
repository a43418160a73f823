package wal

import (
	"context"
	"encoding/binary"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/pace"
)

// A group cannot say whether its own references were synced, because the two syncs run in parallel.
// A later group does, but there may be none. Suppose that a batch is stored by reference and
// acknowledged, the node is killed, and a byte of the batch changes. Recovery would take the
// mismatch for an unfinished write, and give the batch's offsets to new records.
//
// So before such a batch counts as durable, the log writes the confirmation: the LSN below which
// everything is synced, in the header block of the current file. That needs no sync to survive a
// kill or a failed write of the segment. Against a power loss, an empty record follows once the
// log has been idle for confirmDelay.
//
// So a power loss can take the confirmation of an acknowledged batch, and recovery keeps an
// unconfirmed batch that it cannot read. But after a failed write, ext4 also fails to read the
// bytes that it has not written. Therefore a log that fails marks its confirmation as final, which
// proves that no later reference was acknowledged.
const (
	confirmationAt   = 512 // in the header block; a sector of its own
	confirmationSize = 8 + 4
	finalAt          = confirmationAt + confirmationSize
	confirmDelay     = 100 * time.Millisecond
	finalWait        = time.Second // a disk that hangs must not keep a failed process alive
)

type confirmer struct {
	referred atomic.Uint64 // the end of the last durable group with references
	declared atomic.Uint64 // referencesUntil in the header of the last written group
	empty    atomic.Uint64 // the LSN of the last empty record

	writing clock.Slot
	block   []byte // guarded by writing
	written LSN    // guarded by writing

	timer clock.Timer // guarded by Log.mu
	armed LSN         // guarded by Log.mu: the durable end when the timer was started; 0 if it does not run
}

func (h header) encodeConfirmation(block []byte, until LSN) {
	b := block[confirmationAt:]
	binary.LittleEndian.PutUint64(b, uint64(until))
	binary.LittleEndian.PutUint32(b[8:], saltedCRC(b[:8], h.salt))
}

// decodeConfirmation returns 0 if the header block has no confirmation.
func (h header) decodeConfirmation(block []byte) LSN {
	if len(block) < confirmationAt+confirmationSize {
		return 0
	}
	b := block[confirmationAt:]
	if binary.LittleEndian.Uint32(b[8:]) != saltedCRC(b[:8], h.salt) {
		return 0
	}
	return LSN(binary.LittleEndian.Uint64(b))
}

// finalCRC covers the confirmation, and differs from its CRC.
func (h header) finalCRC(block []byte) uint32 {
	return saltedCRC(block[confirmationAt:confirmationAt+8], ^h.salt)
}

func (h header) isFinal(block []byte) bool {
	return h.decodeConfirmation(block) != 0 && len(block) >= finalAt+4 &&
		binary.LittleEndian.Uint32(block[finalAt:]) == h.finalCRC(block)
}

// confirm writes the confirmation. It writes the whole block, so that the kernel need not read it.
func (l *Log) confirm() {
	c, fs := &l.confirmer, &l.files
	c.writing.Take()
	defer c.writing.Free()
	final := l.Err() != nil // read first; see Log.finish
	until := LSN(l.referencesUntil.Load())
	var current file
	fs.mu.Lock()
	if n := len(fs.mu.live); n > 0 {
		current.header, current.f = fs.mu.live[n-1].header, fs.mu.live[n-1].f
	}
	fs.mu.Unlock()
	if current.f == nil || until == c.written && !final {
		return
	}
	if c.block == nil {
		c.block = make([]byte, headerBlock)
	}
	current.encode(c.block)
	current.encodeConfirmation(c.block, until)
	if final {
		binary.LittleEndian.PutUint32(c.block[finalAt:], current.finalCRC(c.block))
	}
	// The writer may have closed the file to start another. The empty record makes up for any
	// error.
	if _, err := current.f.WriteAt(c.block, 0); err == nil {
		c.written = until
	}
}

// confirmFinally writes the final confirmation of a log that has failed.
func (l *Log) confirmFinally() {
	written := make(chan struct{})
	go func() {
		defer close(written)
		l.confirm()
	}()
	pace.SleepOrWake(context.Background(), l.o.Clock, finalWait, written)
}

// Unacknowledged reports whether the last process has left proof that the record with this LSN, if
// it is stored by reference, never became durable. It is for the records of Replay.
func (l *Log) Unacknowledged(lsn LSN) bool {
	run := l.files.scanned
	if len(run) == 0 {
		return false
	}
	last := run[len(run)-1] // each process starts a new file, and uses the LSNs of lost records again
	return last.final && lsn >= last.confirmed
}

// confirmLaterLocked is called for each durable group.
func (l *Log) confirmLaterLocked() {
	c := &l.confirmer
	if c.armed != 0 || l.o.Empty == nil || l.mu.closed {
		return
	}
	c.armed = l.mu.durable
	if c.timer == nil {
		c.timer = l.o.Clock.AfterFunc(confirmDelay, l.confirmIfIdle)
		return
	}
	c.timer.Reset(confirmDelay)
}

// confirmIfIdle confirms the last group, unless records were submitted since the timer started.
func (l *Log) confirmIfIdle() {
	c := &l.confirmer
	l.mu.Lock()
	idle := c.armed == l.mu.next && l.mu.err == nil
	c.armed = 0
	if !idle && l.mu.durable == l.mu.next && l.mu.err == nil { // otherwise the next durable group does this
		l.confirmLaterLocked()
	}
	l.mu.Unlock()
	if !idle {
		return
	}
	l.groupBytes.Store(0)
	switch {
	case c.declared.Load() < c.referred.Load():
		lsn, _ := l.Submit(&Entry{Head: l.o.Empty}) // it fails only if the log has ended
		c.empty.Store(uint64(lsn))
	case l.referencesUntil.Load() != c.empty.Load()+1: // to lose an empty record is no damage
		l.confirm()
	}
}
