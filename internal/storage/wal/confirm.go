package wal

import (
	"encoding/binary"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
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
const (
	confirmationAt   = 512 // in the header block; a sector of its own
	confirmationSize = 8 + 4
	confirmDelay     = 100 * time.Millisecond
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

// confirm writes the confirmation. It writes the whole block, so that the kernel need not read it.
func (l *Log) confirm() {
	c, fs := &l.confirmer, &l.files
	c.writing.Take()
	defer c.writing.Free()
	until := LSN(l.referencesUntil.Load())
	var current file
	fs.mu.Lock()
	if n := len(fs.mu.live); n > 0 {
		current.header, current.f = fs.mu.live[n-1].header, fs.mu.live[n-1].f
	}
	fs.mu.Unlock()
	if current.f == nil || until == c.written {
		return
	}
	if c.block == nil {
		c.block = make([]byte, headerBlock)
	}
	current.encode(c.block)
	current.encodeConfirmation(c.block, until)
	// The writer may have closed the file to start another. The empty record makes up for any
	// error.
	if _, err := current.f.WriteAt(c.block, 0); err == nil {
		c.written = until
	}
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
