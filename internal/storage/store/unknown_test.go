package store

import (
	"path"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/testing/vfstest"
)

// A start deletes neither an operator's copy of a directory, nor records that were moved into an
// empty partition.
func TestOperatorsFilesAreKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		fs := vfstest.NewMem(0)
		s := openStore(t, fs, nil)
		filled, empty := create(t, s, 0), create(t, s, 1)
		must(filled.StartEpoch(background, 0))
		produce(t, filled, 0, 1000, "precious")
		waitDurable(t, filled)
		must(s.Close())
		segment, err := vfs.ReadFile(fs, path.Join(s.partitionDir(filled.id), log.SegmentName(0)))
		must(err)
		copies := []string{s.partitionDir(filled.id) + ".bak", s.partitionDir(filled.id) + "-backup", s.partitionDir(filled.id) + "0", strings.TrimSuffix(s.partitionDir(filled.id), "0") + "07"}
		for _, dir := range append(copies, s.partitionDir(empty.id)) {
			must(fs.MkdirAll(dir))
			must(vfs.ReplaceFile(fs, path.Join(dir, log.SegmentName(0)), segment))
		}

		s = openStore(t, fs, nil)
		defer s.Close()
		for _, p := range s.Partitions() {
			_, err := p.Log()
			must(err)
		}
		unknown := path.Join("data", damagedDir, unknownDir)
		moved, err := fs.ReadDir(unknown)
		if err != nil || len(moved) != 1 {
			t.Fatalf("moved aside: %q, %v", moved, err)
		}
		for _, dir := range append(copies, path.Join(unknown, moved[0])) {
			if b, err := vfs.ReadFile(fs, path.Join(dir, log.SegmentName(0))); err != nil || len(b) != len(segment) {
				t.Errorf("%s has %d of %d bytes: %v", dir, len(b), len(segment), err)
			}
		}
	})
}
