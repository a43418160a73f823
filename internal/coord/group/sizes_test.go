package group

import "testing"

func TestSizesOfLargeGroups(t *testing.T) {
	var s Service
	old, successor := newLedger(), newLedger()
	old.large, successor.large = &s.large, &s.large
	want := func(when, id string, bytes int64) {
		t.Helper()
		if got := s.SizeOf(id); got != bytes {
			t.Errorf("%s: group %s has %d bytes, want %d", when, id, got, bytes)
		}
	}
	for _, id := range []string{"shrinks", "moves", "stays"} {
		old.resize(old.touch(id), 0, 1<<20, 0)
		want("at first", id, 1<<20)
	}
	old.resize(old.touch("shrinks"), 0, 100, 0)
	want("after it has shrunk", "shrinks", 0)
	successor.resize(successor.touch("moves"), 0, 2<<20, 0)
	s.large.forget(&old)
	want("after the unloading", "moves", 2<<20)
	want("after the unloading", "stays", 0)
}
