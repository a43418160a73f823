//go:build integration

package schemas

import (
	"testing"
)

func TestBelongs(t *testing.T) {
	r := newRig(t)
	if r.s.Belongs("s", 1) {
		t.Error("an ID belongs to a subject without versions")
	}
	v, other := r.register("s", numbered(1)), r.register("other", numbered(2))
	r.must(r.delete("s", 1, false))
	allocs := testing.AllocsPerRun(100, func() {
		if !r.s.Belongs(v.Subject, v.ID) || !r.s.BelongsGUID(v.Subject, v.GUID) || r.s.Belongs(v.Subject, other.ID) {
			t.Fatal("wrong members")
		}
		if found, err := r.s.ByID(t.Context(), v.ID, v.Subject, nil); err != nil || found.Text != v.Text {
			t.Fatal(found, err)
		}
	})
	if allocs > 0 {
		t.Errorf("%v allocations", allocs)
	}
	if r.must(r.delete("s", 1, true)); r.s.Belongs("s", v.ID) {
		t.Error("a permanently deleted ID belongs to the subject")
	}
}
