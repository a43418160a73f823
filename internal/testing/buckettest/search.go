package buckettest

import (
	"bytes"
	"maps"
	"slices"
)

// Holding returns the keys of the objects whose bytes contain text, sorted. Faults do not apply.
func (m *Mem) Holding(text string) (keys []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, o := range m.mu.objects {
		if bytes.Contains(o.content, []byte(text)) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// Clone returns a bucket without faults that has the objects of this moment, with their times.
func (m *Mem) Clone() *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	clone := NewMem(m.clock, 0)
	clone.mu.objects = maps.Clone(m.mu.objects)
	return clone
}
