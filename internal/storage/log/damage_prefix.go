package log

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// The checksum of an interval does not say which of its batches has changed. The batches before the
// damage can be proven intact one by one: a valid CRC, the expected offset and the leader epoch
// from the history together cover all bytes of a batch.

// prove returns the size of the provably intact batches at the start of b, and the offset after
// them. bad reports that the next batch is damaged. At a gap in the offsets, prove stops with bad
// unset, and the result proves nothing: the base offset of an earlier batch may be the damaged
// value.
func (l *Log) prove(b []byte, expect kafka.Offset) (size int64, next kafka.Offset, bad bool) {
	for len(b) > 0 {
		batch, rest, err := record.Next(b)
		switch {
		case err != nil || batch.Magic() != 2 || !batch.VerifyCRC() || batch.BaseOffset() < expect:
			return size, expect, true
		case batch.BaseOffset() > expect:
			return size, expect, false
		case batch.LeaderEpoch() != l.EpochForOffset(expect):
			return size, expect, true
		}
		size, expect, b = size+int64(len(batch)), batch.NextOffset(), rest
	}
	return size, expect, false
}

// damageStart returns where the damage begins in an interval that does not match its checksum.
func (l *Log) damageStart(s *segment, file vfs.File, e *entry) place {
	start := place{s, int64(e.position), s.base + kafka.Offset(e.base)}
	// A checksum of 0 means that recovery has marked the whole interval as damaged.
	if e.length > scrubChunk || e.crc == 0 {
		return start
	}
	b := make([]byte, e.length)
	if readFull(file, s.data.path, b, start.position) != nil {
		return start
	}
	if size, next, bad := l.prove(b, start.offset); bad {
		return place{s, start.position + size, next}
	}
	return start
}

// intactBelow reports whether the bytes from the start of an interval up to a batch in it are
// intact.
func (l *Log) intactBelow(s *segment, file vfs.File, start, end int64) (bool, error) {
	e, err := l.entryFrom(s, start)
	if err != nil {
		return false, err
	}
	if _, err = l.verifyInterval(s, file, &e, nil); corruptionOf(err) != nil {
		return l.damageStart(s, file, &e).position >= end, nil
	}
	return err == nil, err
}

// endsBeforeDamage reports whether the wanted bytes end in an interval before its known damage, and
// the batches up to there are proven intact.
func (v *verification) endsBeforeDamage(e *entry) bool {
	v.l.mu.Lock()
	i := slices.IndexFunc(v.s.damaged, func(d Damage) bool { return v.wanted.to <= d.Position && d.Position < e.end() })
	var d Damage
	if i >= 0 {
		d = v.s.damaged[i]
	}
	v.l.mu.Unlock()
	if i < 0 {
		return false
	}
	var all []byte
	for at := int64(e.position); at < d.Position; at = int64(e.position) + int64(len(all)) {
		b := v.bytesAt(at, d.Position)
		if b == nil {
			return false
		}
		all = append(all, b[:min(int64(len(b)), d.Position-at)]...)
	}
	size, _, _ := v.l.prove(all, v.s.base+kafka.Offset(e.base))
	return size == int64(len(all))
}
