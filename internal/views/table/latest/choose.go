package latest

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"chronik/internal/views/table/datafile"
)

const (
	// keysBytes is the memory for a round's keys, and bytesPerKey what one takes in a map that has
	// just grown.
	keysBytes   = 192 << 20
	bytesPerKey = 100
	// fewShare is the part of that memory that a round with few keys takes at most. Such a round
	// does not wait for one with many.
	fewShare = 8
)

// version is one row of a key.
type version struct {
	offset, timestamp int64
	partition         int32
	file, row         int32
	standing          standing // of the key; set only in pass.keys
}

// rank orders the last rows of a key's partitions.
func rank(a, b version) int {
	return cmp.Or(cmp.Compare(a.timestamp, b.timestamp), cmp.Compare(a.partition, b.partition))
}

// standing says what is known about the older rows of a key that has new ones.
//
// The second table has only the best of them, and not even that if it is a tombstone. Usually that
// is enough. But suppose that a key has moved to partition 1 and was deleted there at 12:00, and
// that partition 0, which lags, now delivers its row of 11:59. Or suppose that a new row has an
// earlier timestamp than the one that it replaces, so that a row in another partition wins again.
// Only the first table can tell. Its files with such timestamps are few and recent, so the round
// looks there for rivals, and reads all files only if it finds one.
type standing int8

const (
	absent    standing = iota // the second table has no row of the key
	settled                   // no older row can win
	uncertain                 // an older row may win
	contested                 // an older row of another partition has a later timestamp
)

// pass chooses the rows of the keys whose hashes begin with a number from first to last. If their
// number exceeds the memory, it lowers last, and leaves the others to the next pass.
type pass struct {
	*Round
	first, last uint64
	keysMax     int
	keys        map[hash]version
	// others has the rows of further partitions, for the few keys that are in several.
	others map[hash][]version
	spread int // the number of those rows
}

// choose marks the rows to add and to drop. fresh are the first table's files that may have new
// rows.
func (r *Round) choose(ctx context.Context, fresh []*file) error {
	if len(fresh) == 0 {
		return nil
	}
	keysMax := cmp.Or(r.KeysMax, int(r.Memory.Scale(keysBytes)/bytesPerKey))
	many := r.after.Records-r.before.Records > int64(keysMax/fewShare)
	for first, width := uint64(0), uint64(math.MaxUint64); ; {
		p := &pass{Round: r, first: first, last: first + min(width, math.MaxUint64-first), keysMax: keysMax,
			keys: map[hash]version{}, others: map[hash][]version{}}
		release, err := r.Reserve(ctx, many)
		if err != nil {
			return err
		}
		if err := p.run(ctx, fresh, release); err != nil || p.last == math.MaxUint64 {
			return err
		}
		first, width = p.last+1, p.nextWidth()
	}
}

// nextWidth returns the number of hashes with which the next pass will nearly fill the memory.
func (p *pass) nextWidth() uint64 {
	factor := min(2, 0.95*float64(p.keysMax)/float64(p.size()+1))
	return uint64(min(float64(p.last-p.first)*max(1, factor), 1<<63))
}

func (p *pass) size() int { return len(p.keys) + p.spread }

func (p *pass) run(ctx context.Context, fresh []*file, release func()) error {
	defer release()
	for _, f := range fresh {
		if err := p.readNew(ctx, f); err != nil {
			return err
		}
	}
	if len(p.keys) == 0 {
		return nil
	}
	for _, f := range p.own {
		if err := p.each(ctx, f, p.meet); err != nil {
			return err
		}
	}
	if err := p.consultHistory(ctx); err != nil {
		return err
	}
	for h := range p.keys {
		winner := p.best(h)
		p.files[winner.file].mark(winner.row)
	}
	return nil
}

// readNew notes the rows of a file that no round has read. A merged file has others too.
func (p *pass) readNew(ctx context.Context, f *file) error {
	var keyless int64
	partition, from, end := int32(-1), int64(0), int64(0) // the rows of a partition come in runs
	err := p.scan(ctx, f, func() { keyless = 0 }, func(i int32, row *datafile.Keyed, id identity) {
		if row.Partition != partition {
			p.advance(partition, end)
			partition, from, end = row.Partition, p.before.Read[row.Partition], 0
		}
		if row.Offset < from {
			return
		}
		end = max(end, row.Offset+1)
		if row.Key == nil {
			keyless++
		} else if h, ok := p.keyOf(id); ok {
			p.put(h, versionOf(f, i, row))
			p.shrink()
		}
	})
	p.advance(partition, end)
	if p.first == 0 {
		p.after.Keyless += keyless
	}
	return err
}

func (p *pass) advance(partition int32, end int64) {
	if end > p.after.Read[partition] {
		p.after.Read[partition] = end
	}
}

func versionOf(f *file, i int32, row *datafile.Keyed) version {
	return version{offset: row.Offset, timestamp: row.Timestamp, partition: row.Partition, file: f.index, row: i}
}

// keyOf returns the hash of a key, and whether it belongs to this pass.
func (p *pass) keyOf(id identity) (h hash, ok bool) {
	if h[0] = id.hash(0); h[0] < p.first || h[0] > p.last {
		return h, false
	}
	h[1] = id.hash(1)
	return h, true
}

// each calls f for the rows of a file whose keys have new rows. It may see a row twice.
func (p *pass) each(ctx context.Context, of *file, f func(h hash, known, row version)) error {
	return p.scan(ctx, of, func() {}, func(i int32, row *datafile.Keyed, id identity) {
		if row.Key == nil {
			return
		}
		if h, ok := p.keyOf(id); ok {
			if known, ok := p.keys[h]; ok {
				f(h, known, versionOf(of, i, row))
			}
		}
	})
}

// put notes a row, unless its key has a later one in the same partition.
func (p *pass) put(h hash, v version) {
	known, ok := p.keys[h]
	if !ok || known.partition == v.partition {
		if !ok || v.offset > known.offset {
			v.standing = known.standing
			p.keys[h] = v
		}
		return
	}
	others := p.others[h]
	if i := slices.IndexFunc(others, v.beside); i < 0 {
		p.others[h] = append(others, v)
		p.spread++
	} else if v.offset > others[i].offset {
		others[i] = v
	}
}

func (v version) beside(other version) bool { return v.partition == other.partition }

// shrink halves the range of hashes until its keys fit into the memory.
func (p *pass) shrink() {
	for p.size() > p.keysMax && len(p.keys) > 1 && p.last > p.first {
		p.last = p.first + (p.last-p.first)/2
		maps.DeleteFunc(p.keys, func(h hash, _ version) bool { return h[0] > p.last })
		for h, others := range p.others {
			if h[0] > p.last {
				p.spread -= len(others)
				delete(p.others, h)
			}
		}
	}
}

// best returns the winner among the rows that were noted for a key.
func (p *pass) best(h hash) version {
	winner := p.keys[h]
	for _, v := range p.others[h] {
		if rank(v, winner) > 0 {
			winner = v
		}
	}
	return winner
}

// superseded reports whether the key has a new row in the partition of an old one.
func (p *pass) superseded(h hash, old version) bool {
	return p.keys[h].beside(old) || slices.ContainsFunc(p.others[h], old.beside)
}

func (p *pass) stand(h hash, s standing) {
	v := p.keys[h]
	v.standing = s
	p.keys[h] = v
}

// meet compares a row of the second table with the new rows of its key. That row has outranked all
// other old ones.
func (p *pass) meet(h hash, _, shown version) {
	switch {
	case rank(p.best(h), shown) >= 0:
		p.stand(h, settled)
	case p.superseded(h, shown):
		p.stand(h, uncertain)
	default: // it stays
		delete(p.keys, h)
		return
	}
	p.files[shown.file].mark(shown.row)
}

// consultHistory adds the older rows of the keys for which one of them may win; see standing.
func (p *pass) consultHistory(ctx context.Context) error {
	if len(p.before.Read) == 0 || len(p.after.Read) == 1 {
		return nil
	}
	since, doubts := int64(math.MaxInt64), false
	for h, v := range p.keys {
		timestamp := p.best(h).timestamp
		if v.standing == uncertain || v.standing == absent && timestamp <= p.before.DeletedUntil {
			p.stand(h, uncertain)
			since, doubts = min(since, timestamp), true
		}
	}
	if !doubts {
		return nil
	}
	history, err := p.filesOf(ctx, p.First, 0)
	if err != nil {
		return err
	}
	rivals := false
	for _, f := range history {
		if f.newest < since {
			continue
		}
		err := p.each(ctx, f, func(h hash, known, old version) {
			if known.standing == uncertain && !p.superseded(h, old) && rank(old, p.best(h)) > 0 {
				p.stand(h, contested)
				rivals = true
			}
		})
		if err != nil {
			return err
		}
	}
	for i := 0; rivals && i < len(history); i++ { // a rival's partition may have a later row with any timestamp
		err := p.each(ctx, history[i], func(h hash, known, old version) {
			if known.standing == contested {
				p.put(h, old)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}
