package store

import (
	"bytes"
	"path"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// From level 16 on, no single sector of the checkpoint costs anything, even on a node that has
// written too little for a regular checkpoint, or has not learnt the level since its last start.
func TestCheckpointSurvivesEachSector(t *testing.T) {
	const name = "/data/" + checkpointName
	for _, end := range []string{"stop", "power cut", "two power cuts"} {
		withTwoDisks(t, end, func(t *testing.T, before *twoDisks) {
			before.startWith("")
			for i := range 60 { // each copy takes two pages
				create(t, before.s, 2+i)
			}
			before.s.FollowLevel(func() compat.Level { return compat.CarriedRecords.Level })
			time.Sleep(2 * spaceInterval)
			before.write(3)
			if end == "stop" {
				before.stop()
			}
			if before.cutPower(); end == "two power cuts" {
				before.startWith("")
				before.cutPower()
			}
			file, err := vfs.ReadFile(before.fs, name)
			before.must(err)
			for at := int64(0); at < int64(len(file)); at += 4096 {
				for _, readable := range []bool{false, true} {
					n := &twoDisks{t: t, fs: before.fs.Clone(), data: before.data, acked: before.acked}
					n.startWithBadPage(name, at, readable)
					if n.s.Unclean() != (end != "stop") || len(n.s.Partitions()) != 61 {
						t.Errorf("byte %d: unclean %v, %d partitions", at, n.s.Unclean(), len(n.s.Partitions()))
					}
					time.Sleep(time.Second)
					if n.cutPower(); n.problems() != "" {
						t.Errorf("byte %d: the file was not replaced: %s", at, n.problems())
					}
					n.startWith("")
					n.stop()
				}
			}
		})
	}
}

// startWithBadPage opens the store with a page of a file changed or unreadable.
func (n *twoDisks) startWithBadPage(name string, at int64, readable bool) {
	if !readable {
		n.must(n.open(vfstest.NewBadSector(n.fs, vfstest.Sector{Name: name, Page: at / 4096}, vfstest.Unreadable), ""))
		return
	}
	n.must(n.fs.Corrupt(name, at, 1))
	if got := n.problems(); !strings.Contains(got, oneCopyDamaged) {
		n.t.Errorf("byte %d: log verify reports %q", at, got)
	}
	n.must(n.open(n.fs, ""))
}

// Earlier releases can read the checkpoint below level 16, and that of a node without partitions,
// which may still join a cluster at a lower level.
func TestOneCopyForEarlierReleases(t *testing.T) {
	for name, level := range map[string]compat.Level{"used": 15, "unused": compat.CarriedRecords.Level} {
		withTwoDisks(t, name, func(t *testing.T, n *twoDisks) {
			for _, level := range []compat.Level{level, 15} {
				n.must(n.open(n.fs, ""))
				n.s.FollowLevel(func() compat.Level { return level })
				if level == 15 {
					n.write(1)
				}
				time.Sleep(2 * spaceInterval)
				n.stop()
			}
			file, err := vfs.ReadFile(n.fs, path.Join(n.data, checkpointName))
			n.must(err)
			if bytes.Count(file, []byte(checkpointFormat.Magic)) != 1 || carryingFormat.Check(file) == nil {
				t.Error("the checkpoint has the format of level 16")
			}
		})
	}
}
