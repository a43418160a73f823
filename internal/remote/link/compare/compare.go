package compare

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"hash/maphash"
	"maps"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/link/source"
)

// Result is the result of the verification of a partition.
type Result struct {
	Topic     string
	Partition int32
	// From and To are the offsets that were compared; To is exclusive.
	From, To kafka.Offset
	// SourceStart is below From if the source has older records than this cluster.
	SourceStart kafka.Offset
	// SourceEnd is above To if the source has newer records than were compared.
	SourceEnd  kafka.Offset
	Compacted  bool  // only the last value of each key was compared
	Records    int64 // the number of records that both sides have, without markers
	Committed  int64 // how many of Records a read_committed consumer gets
	Hash       string
	Difference string // the first difference; empty if the sides are equal
}

// Depth selects which already verified records a verification reads again.
type Depth int

const (
	Everything Depth = iota
	OnDoubt          // reread a compacted partition only if its new records have an offset gap on both clusters
	Nothing
)

// comparison is one pass over a range of a partition in both clusters.
type comparison struct {
	*Result
	here, there *Cursor
	keys        *lastValues // nil if both sides must have the same records
	sum         hash.Hash
	markers     int64
	mine, their []byte // see appendRecord
}

// difference is the first difference of two partitions.
type difference struct {
	at  kafka.Offset
	how string
}

func (d *difference) Error() string { return fmt.Sprintf("offset %d: %s", d.at, d.how) }

// Partition compares a partition in both clusters, and stores the result in r. The records below
// the offset known were found equal earlier.
func Partition(ctx context.Context, here, there *Side, r *Result, known kafka.Offset, again Depth) (err error) {
	whole := *r
	if again != Everything {
		r.From = min(max(r.From, known), r.To)
	}
	if again == Nothing {
		whole = *r
	}
	if r.Compacted {
		// If the keys' last values were equal before and the new records are equal, the last values
		// are still equal. But a gap on both sides may hide a tombstone for a value that only one
		// side still has.
		if r.From > whole.From {
			if c := newComparison(here, there, r); c.run(ctx) == nil && r.Records+c.markers == int64(r.To-r.From) {
				return nil
			}
		}
		// A side that removes a tombstone during the pass can make equal states look different.
		for range 2 {
			*r = whole
			if err = compareKeys(ctx, here, there, r); !errors.As(err, new(*difference)) {
				break
			}
		}
	} else {
		err = newComparison(here, there, r).run(ctx)
	}
	if d, ok := errors.AsType[*difference](err); ok {
		r.Difference, r.Hash, err = d.Error(), "", nil
	}
	return err
}

func newComparison(here, there *Side, r *Result) *comparison {
	at := func(s *Side) *Cursor {
		return &Cursor{Side: s, Name: source.Name{Topic: r.Topic, Index: r.Partition}, From: r.From, To: r.To, Compacted: r.Compacted}
	}
	return &comparison{Result: r, here: at(here), there: at(there), sum: sha256.New()}
}

func (c *comparison) run(ctx context.Context) error {
	here, there := c.here, c.there
	defer Pair(here, there)()
	err := errors.Join(here.Advance(ctx), there.Advance(ctx))
	for err == nil && (here.OK || there.OK) {
		first, other := here, there
		if !here.OK || there.OK && there.Offset < here.Offset {
			first, other = there, here
		}
		switch {
		case other.OK && other.Offset == first.Offset:
			if err = c.both(); err == nil {
				err = cmp.Or(here.Advance(ctx), there.Advance(ctx))
			}
			continue
		case first.Offset < other.From: // retention has passed the cursor
			first.From = other.From
		case c.keys == nil:
			return &difference{first.Offset, "only " + first.Side.name + " has a record"}
		}
		if c.keys != nil && first.Batch.Committed() {
			c.keys.add(&first.View, first == here, first == there, first.Offset < other.From)
		}
		err = first.Advance(ctx)
	}
	c.From = min(max(here.From, there.From), c.To)
	c.Hash = hex.EncodeToString(c.sum.Sum(nil))
	return err
}

// both compares two records with the same offset.
func (c *comparison) both() error {
	here, there := c.here, c.there
	c.mine, c.their = appendRecord(c.mine[:0], here), appendRecord(c.their[:0], there)
	if !bytes.Equal(c.mine, c.their) {
		return &difference{here.Offset, describe(here, there)}
	}
	c.sum.Write(c.mine)
	if here.Batch.Control() {
		c.markers++
		return nil
	}
	if c.Records++; here.Batch.Committed() {
		if c.Committed++; c.keys != nil {
			c.keys.add(&here.View, true, true, false)
		}
	}
	return nil
}

// appendRecord appends all fields of a record that a consumer can see.
func appendRecord(dst []byte, c *Cursor) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.Offset))
	dst = binary.BigEndian.AppendUint64(dst, uint64(c.Timestamp))
	return AppendContent(append(dst, c.kind()[0]), &c.View)
}

// AppendContent appends a record's key, value and headers in an unambiguous form, for comparisons.
func AppendContent(dst []byte, v *record.View) []byte {
	dst = appendField(appendField(dst, v.Key), v.Value)
	for name, value := range v.Headers() {
		dst = appendField(appendField(dst, name), value)
	}
	return binary.AppendVarint(dst, -2) // no field has this length
}

func appendField(dst, field []byte) []byte {
	if field == nil {
		return binary.AppendVarint(dst, -1)
	}
	return append(binary.AppendVarint(dst, int64(len(field))), field...)
}

func (c *Cursor) kind() string {
	switch {
	case c.Batch.Control():
		return "marker"
	case c.Batch.Aborted:
		return "aborted record"
	}
	return "committed record"
}

// describe says how two records differ. It shows no content, which may be confidential.
func describe(here, there *Cursor) string {
	switch {
	case here.kind() != there.kind():
		return fmt.Sprintf("%s here, %s at the source", here.kind(), there.kind())
	case !bytes.Equal(appendField(nil, here.Key), appendField(nil, there.Key)):
		return "the keys differ"
	case !bytes.Equal(appendField(nil, here.Value), appendField(nil, there.Value)):
		return fmt.Sprintf("the values differ: %d bytes here, %d at the source", len(here.Value), len(there.Value))
	case here.Timestamp != there.Timestamp:
		return fmt.Sprintf("the timestamp is %d here, and %d at the source", here.Timestamp, there.Timestamp)
	}
	return "the headers differ"
}

const (
	// keysBytes is the memory for the keys of one compacted partition, and keyBytes that of a key.
	keysBytes = 64 << 20
	keyBytes  = 32
)

// lastValues compares a compacted partition in both clusters by the last value of each key.
//
// Each cluster compacts on its own, so equal topics can have different records. If key k was
// written at offsets 5 and 9, one side may have both records and the other only 9; that does not
// count as a difference. But if 9 is a tombstone that only the source ever had, and it has since
// removed both, k has a value only here, and that does count. If the keys do not fit in memory,
// half of them are left for another pass.
type lastValues struct {
	seed    maphash.Seed
	keysMax int
	byHash  map[uint64]keyState // omits keys for which neither side has a value
	share   keyShare            // the subset of keys that this pass compares
	later   []keyShare
}

// keyShare selects a subset of the keys: those whose hashes equal bits under mask.
type keyShare struct{ mask, bits uint64 }

// keyState packs the offset of a key's last record in either cluster, shifted left by 3, with three
// flags.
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
	if v.Key == nil || key&l.share.mask != l.share.bits { // skip records without keys, which compaction drops, and keys of other passes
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
func compareKeys(ctx context.Context, here, there *Side, r *Result) error {
	keys := &lastValues{seed: maphash.MakeSeed(), keysMax: int(here.Cluster.Memory.Scale(keysBytes) / keyBytes), later: []keyShare{{}}}
	return keys.compare(ctx, here, there, r)
}

func (l *lastValues) compare(ctx context.Context, here, there *Side, r *Result) error {
	for len(l.later) > 0 {
		l.share, l.later, l.byHash = l.later[0], l.later[1:], map[uint64]keyState{}
		r.Records, r.Committed = 0, 0
		c := newComparison(here, there, r)
		c.keys = l
		if err := c.run(ctx); err != nil {
			return err
		}
		maps.DeleteFunc(l.byHash, func(_ uint64, k keyState) bool { return k&oneSided == 0 || k.offset() < r.From })
		for _, s := range []*Side{there, here} {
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
func (l *lastValues) dropRewritten(ctx context.Context, s *Side, r *Result) (err error) {
	c := &Cursor{Side: s, Name: source.Name{Topic: r.Topic, Index: r.Partition}, From: r.To, Compacted: true}
	defer c.release()
	if len(l.byHash) > 0 {
		c.To, err = s.End(ctx, c.Name, readCommitted)
	}
	for err == nil && len(l.byHash) > 0 {
		if err = c.Advance(ctx); !c.OK {
			break
		}
		if c.Batch.Committed() && c.Key != nil {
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
