package log

import (
	"crypto/sha256"
	"encoding/binary"
	"math/bits"

	"chronik/internal/base/kafka"
)

// keyHash is the hash of a key: 128 bits of its SHA-256, so that collisions are infeasible, even on
// purpose.
type keyHash struct{ high, low uint64 }

func hashKey(key []byte) keyHash {
	sum := sha256.Sum256(key)
	return keyHash{binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:])}
}

// offsetMapEntryBytes is the memory per key, independent of its length.
const offsetMapEntryBytes = 24

// offsetMap holds the last offset of each key in a part of the log. Its memory is bounded,
// including the old table while it grows; when the map is full, the part ends. The map starts small
// because a small table fits in the processor's caches, and most logs have far fewer keys than
// records.
type offsetMap struct {
	slots []offsetSlot
	n     int
	limit int // maximum n of this table
	most  int // maximum number of slots
	load  float64
	// latest is the highest offset that the map covers. Compaction keeps all records above it.
	latest kafka.Offset
}

type offsetSlot struct {
	hash   keyHash
	offset int64 // offset+1; 0 for a free slot
}

const offsetMapSlots = 4096 // initial size

// newOffsetMap returns a map that uses at most bytes of memory, and no more than keys entries need.
func newOffsetMap(bytes int64, load float64, keys int64) *offsetMap {
	most := max(bytes/offsetMapEntryBytes, 2)
	if need := int64(float64(keys)/load) + 2; need > 0 && need < most {
		most = need
	}
	m := &offsetMap{most: int(most), load: load, latest: kafka.NoOffset}
	m.make(min(m.most, offsetMapSlots))
	return m
}

func (m *offsetMap) make(slots int) {
	m.slots = make([]offsetSlot, slots)
	m.limit = max(int(float64(slots)*m.load), 1)
}

// grow enlarges the table. It returns false if the table already has its maximum size.
func (m *offsetMap) grow() bool {
	old := m.slots
	n := 2 * len(old)
	if 8*len(old) >= m.most { // last step: use all memory that the old table leaves
		n = m.most - len(old)
	}
	if n <= len(old) {
		return false
	}
	m.make(n)
	for i := range old {
		if old[i].offset != 0 {
			*m.find(old[i].hash) = old[i]
		}
	}
	return true
}

// find returns the slot of a key, or the free slot for it.
func (m *offsetMap) find(h keyHash) *offsetSlot {
	at, _ := bits.Mul64(h.high, uint64(len(m.slots)))
	for {
		s := &m.slots[at]
		if s.offset == 0 || s.hash == h {
			return s
		}
		if at++; at == uint64(len(m.slots)) {
			at = 0
		}
	}
}

// put sets the offset of a key; false if the map is full.
func (m *offsetMap) put(key []byte, offset kafka.Offset) bool {
	h := hashKey(key)
	s := m.find(h)
	if s.offset == 0 {
		if m.n >= m.limit {
			if !m.grow() {
				return false
			}
			s = m.find(h)
		}
		m.n++
		s.hash = h
	}
	s.offset = int64(offset) + 1
	return true
}

// get returns the last offset of a key; NoOffset if it is not in the map.
func (m *offsetMap) get(key []byte) kafka.Offset {
	if m.n == 0 {
		return kafka.NoOffset
	}
	return kafka.Offset(m.find(hashKey(key)).offset - 1)
}
