package coverage

import "testing"

// Each case asks about a segment that ends at offset 100.
func TestUploads(t *testing.T) {
	packed := Packs{State: Current, End: 100}
	behind := Packs{State: Current, End: 99}
	for _, test := range []struct {
		name                         string
		coverage                     Coverage
		plain, transactional, pinned bool
	}{
		{"nothing known", Coverage{}, false, false, false},
		{"copy ahead of the packs", Coverage{Packs: behind, InCut: 100}, false, false, false},
		{"copy under a new leader", Coverage{Packs: Packs{End: 100}, InCut: 100}, false, false, false},
		{"copy ahead of the cut", Coverage{Packs: packed, InCut: 99}, true, false, false},
		{"copy in a cut", Coverage{Packs: packed, InCut: 100}, true, true, false},
		{"copy of a closing topic", Coverage{Packs: behind, Closing: true}, true, false, false},
		{"awaited copy", Coverage{Packs: Packs{State: AwaitsCopy}}, true, false, false},
		{"awaited first copy", Coverage{Packs: Packs{State: AwaitsFirstCopy}}, true, true, false},
		{"tier ahead of the packs", Coverage{Tiered: true, Packs: behind}, true, false, false},
		{"tier ahead of the cut", Coverage{Tiered: true, Packs: packed}, true, false, true},
		{"tier in a cut", Coverage{Tiered: true, InCut: 100}, true, true, false},
	} {
		c := test.coverage
		got := [3]bool{c.MayUpload(100, false), c.MayUpload(100, true), c.MayPin(100)}
		if want := [3]bool{test.plain, test.transactional, test.pinned}; got != want {
			t.Errorf("%s: may upload plain, transactional, pinned: %v, want %v", test.name, got, want)
		}
	}
}

// Each case asks about packs that end at offset 100.
func TestNeeds(t *testing.T) {
	for _, test := range []struct {
		name     string
		coverage Coverage
		want     bool
	}{
		{"nothing known", Coverage{}, true},
		{"uploads off", Coverage{Off: true}, false},
		{"partly uploaded", Coverage{Uploaded: 99}, true},
		{"uploaded", Coverage{Uploaded: 100}, false},
		{"uploaded, with newer records", Coverage{Uploaded: 100, Log: &Log{End: 200}}, false},
		{"partly deleted", Coverage{Log: &Log{Start: 99, End: 100}}, true},
		{"deleted", Coverage{Log: &Log{Start: 100, End: 200}}, false},
		{"truncated", Coverage{Uploaded: 49, Log: &Log{End: 50}}, true},
		{"truncated, the rest uploaded", Coverage{Uploaded: 50, Log: &Log{End: 50}}, false},
		{"truncated, the rest deleted", Coverage{Log: &Log{Start: 50, End: 50}}, false},
	} {
		if got := test.coverage.Needs(100); got != test.want {
			t.Errorf("%s: Needs is %v", test.name, got)
		}
	}
}
