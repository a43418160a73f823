package link

import (
	"context"
	"hash/maphash"
	"maps"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

const (
	// keysBytes is the memory for the keys of one compacted partition, and keyBytes that of a key.
	keysBytes = 64 << 20
	keyBytes  = 32
)

// lastValues compares a compacted partition in both clusters by the last value of each key.
//
// Each cluster compacts on its own, so equal topics can have different records. If key k was
// written at offsets 5 and 9, one side may have both records and the other only 9; that is no
// difference. But if 9 is a tombstone that only the source ever had, and it has since removed both,
// k has a value only here, and that is one. If the keys do not fit in memory, half of them are left
// for another pass.
type lastValues struct {
	seed    maphash.Seed
	keysMax int
	byHash  map[uint64]keyState // without keys that neither side has a value for
	share   keyShare            // of this pass
	later   []keyShare
}

// keyShare selects the keys whose hashes end in certain bits.
type keyShare struct{ mask, bits uint64 }

// keyState is the offset of a key's last record on any side, shifted left by 3, with flags.
type keyState int64

const (
	valueHere keyState = 1 << iota
	valueThere
	oneSided // only one side has the last record
)

func (k keyState) offset() kafka.Offset { return kafka.Offset(k >> 3) }

// add applies a committed record of one side or both. expired means that the other side's retention
// has deleted the record.
func (l *lastValues) add(v *record.View, here, there, expired bool) {
	key := maphash.Bytes(l.seed, v.Key)
	if v.Key == nil || key&l.share.mask != l.share.bits { // compaction drops records without keys
		return
	}
	var sides keyState
	if here {
		sides |= valueHere
	}
	if there {
		sides |= valueThere
	}
	state := l.byHash[key] & (valueHere | valueThere) &^ sides
	if v.Value != nil {
		state |= sides
	}
	if state == 0 || expired {
		delete(l.byHash, key)
		return
	}
	if here != there {
		state |= oneSided
	}
	if l.byHash[key] = keyState(v.Offset<<3) | state; len(l.byHash) > l.keysMax {
		bit := l.share.mask + 1
		l.share.mask |= bit
		l.later = append(l.later, keyShare{l.share.mask, l.share.bits | bit})
		maps.DeleteFunc(l.byHash, func(key uint64, _ keyState) bool { return key&bit != 0 })
	}
}

// compareKeys compares the records that both sides have, and the last value of each key.
func compareKeys(ctx context.Context, here, there *side, r *Compared) error {
	keys := &lastValues{seed: maphash.MakeSeed(), keysMax: int(here.s.o.Memory.Scale(keysBytes) / keyBytes), later: []keyShare{{}}}
	return keys.compare(ctx, here, there, r)
}

func (l *lastValues) compare(ctx context.Context, here, there *side, r *Compared) error {
	for len(l.later) > 0 {
		l.share, l.later, l.byHash = l.later[0], l.later[1:], map[uint64]keyState{}
		r.Records, r.Committed = 0, 0
		c := newComparison(here, there, r)
		c.keys = l
		if err := c.run(ctx); err != nil {
			return err
		}
		maps.DeleteFunc(l.byHash, func(_ uint64, k keyState) bool { return k&oneSided == 0 || k.offset() < r.From })
		for _, s := range []*side{there, here} {
			if err := l.dropRewritten(ctx, s, r); err != nil {
				return err
			}
		}
		if d := l.first(); d != nil {
			return d
		}
	}
	return nil
}

// dropRewritten forgets the keys that were written again after the compared range, because
// compaction may have removed their older records.
func (l *lastValues) dropRewritten(ctx context.Context, s *side, r *Compared) (err error) {
	c := &cursor{side: s, name: Name{r.Topic, r.Partition}, from: r.To, compacted: true}
	if len(l.byHash) > 0 {
		c.to, err = s.end(ctx, c.name, readCommitted)
	}
	for err == nil && len(l.byHash) > 0 {
		if err = c.advance(ctx); !c.ok {
			break
		}
		if c.batch.Committed() && c.Key != nil {
			delete(l.byHash, maphash.Bytes(l.seed, c.Key))
		}
	}
	return err
}

// first returns the difference with the lowest offset, or nil.
func (l *lastValues) first() *difference {
	var d *difference
	for _, k := range l.byHash {
		if d != nil && d.at < k.offset() {
			continue
		}
		d = &difference{k.offset(), "the key of this record has another last value at the source than here"}
		switch k & (valueHere | valueThere) {
		case valueHere:
			d.how = "the key of this record has a value here, and none at the source"
		case valueThere:
			d.how = "the key of this record has a value at the source, and none here"
		}
	}
	return d
}
