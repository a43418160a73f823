package seeded

import (
	"errors"
	"strings"
	"testing"
	"testing/fstest"
)

// fitting returns sources that have just the texts of the edits.
func fitting() fstest.MapFS {
	src := fstest.MapFS{}
	for _, e := range edits {
		if src[e.file] == nil {
			src[e.file] = &fstest.MapFile{}
		}
		src[e.file].Data = append(src[e.file].Data, e.old+"\n"...)
	}
	return src
}

func TestEdits(t *testing.T) {
	src := fitting()
	files, err := edited(src, release+".3 X:nodwarf5")
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range edits {
		if text := files[e.file]; !strings.Contains(text, e.new) || strings.Count(text, "\n") != strings.Count(string(src[e.file].Data), "\n") {
			t.Errorf("%s lacks %q, or its lines have moved:\n%s", e.file, e.new, text)
		}
	}
}

func TestUnfit(t *testing.T) {
	unfit := func(what string, src fstest.MapFS, version string) {
		t.Helper()
		if _, err := edited(src, version); !errors.Is(err, ErrUnfit) {
			t.Errorf("%s: %v", what, err)
		}
	}
	unfit("another release", fitting(), "go1.99.0")
	unfit("no sources", fstest.MapFS{}, release)
	for _, e := range edits {
		for _, times := range []int{0, 2} {
			src := fitting()
			src[e.file].Data = []byte(strings.Replace(string(src[e.file].Data), e.old, strings.Repeat(e.old, times), 1))
			unfit(e.old, src, release)
		}
	}
}
