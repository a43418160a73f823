package log

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// The file "damage" (docs/internals/format/damage.md) has the known damaged ranges, so that a
// replica with missing records does not count as complete after a restart. Opening a log checks the
// ranges again, because the files may have been restored.
const (
	damageName  = "damage"
	damageFixed = 32
	damageRange = 8 + 8 + 8 + 8 + 8 + 4 + 2
	reasonMax   = 1 << 10 // bytes
)

var damageFormat = vfs.Format{Magic: "chronDMG", Version: 1, HeaderSize: damageFixed, Order: binary.BigEndian}

// damageIn is damage with the base offset of its segment.
type damageIn struct {
	base kafka.Offset
	Damage
}

func encodeDamage(all []damageIn, generation uint64) []byte {
	be := binary.BigEndian
	b := damageFormat.Begin(len(all) * damageRange)
	b = append(b, 0, 0, 0, 0, 0, 0)
	b = be.AppendUint64(b, generation)
	b = be.AppendUint64(b, uint64(len(all)))
	for _, d := range all {
		flags := uint32(0)
		if d.Differs {
			flags = 1
		}
		for _, n := range []int64{int64(d.base), d.Position, d.Length, int64(d.First), int64(d.End)} {
			b = be.AppendUint64(b, uint64(n))
		}
		reason := d.Reason[:min(len(d.Reason), reasonMax)]
		b = be.AppendUint32(b, flags)
		b = append(be.AppendUint16(b, uint16(len(reason))), reason...)
	}
	return damageFormat.Seal(b)
}

func decodeDamage(b []byte) (all []damageIn, generation uint64, err error) {
	c, err := damageFormat.Open(b)
	if err != nil {
		return nil, 0, err
	}
	c.Skip(6)
	generation = c.Uint64()
	for range c.Count(c.Uint64(), damageRange) {
		all = append(all, damageIn{c.Offset(), Damage{
			Position: c.Int64(), Length: c.Int64(), First: c.Offset(), End: c.Offset(),
			Differs: c.Uint32()&1 != 0, Reason: string(c.Bytes(int(c.Uint16()))),
		}})
	}
	if c.Done() != nil {
		return nil, 0, errors.New("number of ranges does not fit the size of the file")
	}
	return all, generation, nil
}

func (l *Log) damagePath() string { return path.Join(l.o.Dir, damageName) }

// openDamage loads the saved damaged ranges and keeps those that are still damaged.
func (l *Log) openDamage(names []string) error {
	if l.o.Checkpoint == nil || l.o.ReadOnly || !slices.Contains(names, damageName) {
		return nil
	}
	b, err := l.readFile(l.damagePath())
	if err != nil {
		return err
	}
	l.mu.damageFile = b
	all, generation, err := decodeDamage(b)
	if err != nil {
		l.o.Logger.Warn("ignoring the list of damaged ranges; the scrub finds them again", "partition", l.o.Name, "file", l.damagePath(), "reason", err)
		return nil
	}
	if generation != l.mu.generation {
		return nil // truncated since
	}
	for _, d := range all {
		i := slices.IndexFunc(l.mu.segments, func(s *segment) bool { return s.base == d.base })
		if i < 0 || d.End <= l.mu.logStart || d.First >= l.mu.end { // the file may be from before the last truncation
			continue
		}
		s := l.mu.segments[i]
		d.End, d.Length = min(d.End, s.end), min(d.Length, s.size-d.Position)
		if !d.Differs && s.size > 0 {
			err := l.checkIn(s, d.First, d.End)
			if err != nil && corruptionOf(err) == nil {
				return err
			}
			if err == nil {
				l.o.Logger.Info("a damaged range was restored", "partition", l.o.Name,
					"file", s.data.path, "firstOffset", int64(d.First), "endOffset", int64(d.End))
				continue
			}
		}
		d.File = s.data.path
		l.addDamage(s, generation, d.Damage)
	}
	return nil
}

// writeDamage makes the known damage durable if it differs from the file. The caller holds the
// maintenance slot.
func (l *Log) writeDamage() error {
	l.mu.Lock()
	var all []damageIn
	for _, s := range l.mu.segments {
		for _, d := range s.damaged {
			all = append(all, damageIn{s.base, d})
		}
	}
	written, generation, made := l.mu.damageFile, l.mu.generation, l.mu.dirMade
	l.mu.Unlock()
	if !made || len(all) == 0 && written == nil {
		return nil
	}
	var content []byte
	if len(all) > 0 {
		content = encodeDamage(all, generation)
	}
	if bytes.Equal(content, written) {
		return nil
	}
	var err error
	if content == nil {
		err = removeFile(l.o.FS, l.damagePath())
	} else {
		err = l.replaceFile(l.damagePath(), content)
	}
	if err != nil {
		return fmt.Errorf("write the damaged ranges of %s: %w", l.o.Name, err)
	}
	l.mu.Lock()
	l.mu.damageFile = content
	l.mu.Unlock()
	return nil
}

// saveDamage is like writeDamage, for damage that was found without a change of the log. If the
// write fails, the next sync repeats it.
func (l *Log) saveDamage() {
	l.maintenance <- struct{}{}
	defer func() { <-l.maintenance }()
	l.writeDamageOrWarn()
}

// saveDamageIfIdle is like saveDamage, for a read, which must not wait for a sync or a truncation.
func (l *Log) saveDamageIfIdle() {
	select {
	case l.maintenance <- struct{}{}:
		defer func() { <-l.maintenance }()
		l.writeDamageOrWarn()
	default: // the next sync saves it
	}
}

func (l *Log) writeDamageOrWarn() {
	if l.usable(false) != nil {
		return
	}
	if err := l.writeDamage(); err != nil {
		l.o.Logger.Warn("cannot save the damaged ranges; retrying with the next sync", "partition", l.o.Name, "error", err)
	}
}
