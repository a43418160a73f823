package vfs_test

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"math/rand/v2"
	"strings"
	"testing"

	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// A crash at any point leaves the old or the new content, and nothing that prevents the next
// replacement.
func TestReplaceFileIsAtomic(t *testing.T) {
	found := map[string]int{}
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 7))
		m := vfstest.NewMem(0)
		check(t, vfs.ReplaceFile(m, "/a", []byte("old")))
		m.KillAfter(1+int64(rng.IntN(8)), rng)
		err := vfs.ReplaceFile(m, "/a", []byte("new content"))
		m = m.PowerLoss(rng)
		got := string(must[[]byte](t)(vfs.ReadFile(m, "/a")))
		if got != "old" && got != "new content" || err == nil && got == "old" {
			t.Fatalf("seed %d: content %q, error %v", seed, got, err)
		}
		found[got]++
		check(t, vfs.ReplaceFile(m, "/a", []byte("next")))
		if names := must[[]string](t)(m.ReadDir("/")); len(names) != 1 {
			t.Fatalf("seed %d: files %v", seed, names)
		}
	}
	if len(found) != 2 {
		t.Errorf("contents after the crash: %v", found)
	}
}

func TestReadFileErrors(t *testing.T) {
	m := vfstest.NewMem(0)
	if _, err := vfs.ReadFile(m, "/missing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing file: %v", err)
	}
	f := must[vfs.File](t)(m.Create("/large"))
	check(t, f.Truncate(1<<30+1))
	if _, err := vfs.ReadFile(m, "/large"); !errors.Is(err, vfs.ErrTooLarge) || !strings.Contains(err.Error(), "/large") {
		t.Errorf("file of 1 GiB: %v", err)
	}
}

func TestFormatCheck(t *testing.T) {
	f := vfs.Format{Magic: "chronTST", Version: 1, HeaderSize: 12, Order: binary.BigEndian}
	sound := f.Seal([]byte("chronTST\x00\x01\x00\x00content"))
	check(t, f.Check(sound))
	for want, file := range map[string][]byte{
		"truncated":        sound[:10],
		"wrong file type":  f.Seal([]byte("chronXXX\x00\x01\x00\x00content")),
		"checksum":         append([]byte("chronTST"), make([]byte, 20)...),
		"format version 2": f.Seal([]byte("chronTST\x00\x02\x00\x00content")),
	} {
		if err := f.Check(file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}
