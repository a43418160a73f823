package lists

import "testing"

func TestShared(t *testing.T) {
	var s Shared
	for i, step := range []struct{ value, old any }{{nil, nil}, {1, nil}, {2, 1}, {nil, 2}, {3, nil}} {
		old, had := s.Swap("key", step.value)
		now, has := s.Load("key")
		if old != step.old || had != (old != nil) || now != step.value || has != (now != nil) {
			t.Errorf("step %d: the value was %v, and is %v", i, old, now)
		}
	}
	s.Clear()
	if _, has := s.Load("key"); has {
		t.Error("a key remains")
	}
}
