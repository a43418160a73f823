package lists

import "sync"

// Shared stands in for a rarely used sync.Map in a type that many packages can reach, each of which
// would compile the generic code behind it again. The zero value is empty.
type Shared struct {
	mu     sync.Mutex
	values map[any]any
}

// Load returns the value of a key.
func (s *Shared) Load(key any) (value any, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	value, ok = s.values[key]
	return value, ok
}

// Swap sets the value of a key, and returns the one before. nil deletes the key.
func (s *Shared) Swap(key, value any) (old any, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, ok = s.values[key]
	switch {
	case value == nil:
		delete(s.values, key)
	case s.values == nil:
		s.values = map[any]any{key: value}
	default:
		s.values[key] = value
	}
	return old, ok
}

// Clear deletes all keys.
func (s *Shared) Clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.values = nil
}
