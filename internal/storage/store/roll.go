package store

import (
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// Seal closes the active segment, and returns the offset at which the next segment begins.
func (p *Partition) Seal() (kafka.Offset, error) {
	l, err := p.opened()
	if err != nil {
		return 0, storageError(err)
	}
	p.lockAppend()
	defer p.unlockAppend()
	return p.LogEnd(), p.rollLocked(l)
}

// Mark is like Seal for uploads, but keeps the segment open; see log.Log.Mark.
func (p *Partition) Mark(uploaded kafka.Offset) (kafka.Offset, error) {
	l, err := p.opened()
	if err != nil {
		return 0, storageError(err)
	}
	p.lockAppend()
	defer p.unlockAppend()
	if err := p.usable(); err != nil {
		return 0, err
	}
	defer p.markDirty() // the next sync writes the producer snapshot
	return p.LogEnd(), l.Mark(uploaded)
}

func (p *Partition) roll(l *log.Log) error {
	p.lockAppend()
	defer p.unlockAppend()
	return p.rollLocked(l)
}

// rollLocked starts a new segment. The caller holds p.appending.
func (p *Partition) rollLocked(l *log.Log) error {
	if err := p.usable(); err != nil {
		return err
	}
	defer p.markDirty()
	return l.Roll()
}
