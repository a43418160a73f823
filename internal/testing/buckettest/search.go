package buckettest

import (
	"bytes"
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
