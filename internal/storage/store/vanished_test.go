package store

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// startWatched opens the store, and returns a check of its fatal error.
func (n *twoDisks) startWatched(fsys vfs.FS, walDir string) (wantFatal func(string)) {
	fatal := make(chan error, 1)
	o := testOptions{Options: Options{FS: fsys, Dir: n.data, NodeID: 1, Config: testConfig()}}
	o.Config.WALDir = walDir
	o.Fatal = func(err error) { fatal <- err }
	var err error
	n.s, err = o.open()
	n.must(err)
	n.write(3)
	time.Sleep(2*vanishedInterval + vanishedInterval/2)
	n.must(n.s.failed())
	return func(want string) {
		n.t.Helper()
		synctest.Wait()
		if len(fatal) == 0 || n.s.failed() == nil {
			n.t.Fatal("the store still accepts writes")
		}
		if err := <-fatal; !strings.Contains(err.Error(), want) {
			n.t.Fatalf("%v, want %q", err, want)
		}
	}
}

func TestVanishedDirectoryIsFatal(t *testing.T) {
	for _, tc := range []struct{ walDir, kind, removed string }{
		{"", "data", "/data"}, {"/wal", "data", "/data"}, {"", "WAL", "/data/wal"}, {"/wal", "WAL", "/wal"},
		{"", "segment", "/data/partitions"},
	} {
		withTwoDisks(t, fmt.Sprint(tc), func(_ *testing.T, n *twoDisks) {
			wantFatal := n.startWatched(n.fs, tc.walDir)
			n.must(n.fs.RemoveAll(tc.removed))
			time.Sleep(vanishedInterval)
			wantFatal(fmt.Sprintf("the %s directory %s was deleted", tc.kind, tc.removed))
		})
	}
	withTwoDisks(t, "a checkpoint notices first", func(t *testing.T, n *twoDisks) {
		wantFatal := n.startWatched(n.fs, "")
		n.must(n.fs.RemoveAll("/data"))
		if n.s.Checkpoint() == nil {
			t.Error("the checkpoint succeeded")
		}
		wantFatal("the data directory /data was deleted")
	})
	withTwoDisks(t, "a copy takes its place", func(t *testing.T, n *twoDisks) {
		n.data = t.TempDir()
		dir := path.Join(t.TempDir(), "wal")
		wantFatal := n.startWatched(vfs.OS{}, dir)
		n.must(os.Rename(dir, dir+".old"))
		n.must(os.CopyFS(dir, os.DirFS(dir+".old")))
		time.Sleep(vanishedInterval)
		wantFatal("is another file now")
	})
	withTwoDisks(t, "the segments keep what was acknowledged", func(t *testing.T, n *twoDisks) {
		wantFatal := n.startWatched(n.fs, "/wal")
		n.must(errors.Join(n.fs.RemoveAll("/wal"), n.fs.SyncDir("/")))
		n.write(1)
		time.Sleep(vanishedInterval)
		wantFatal("chronik log reset-wal /data")
		n.cutPower()
		_, err := ResetWAL(t.Context(), n.fs, "/data", true, false)
		n.must(err)
		n.startWith("/wal")
	})
	withTwoDisks(t, "other errors prove nothing", func(_ *testing.T, n *twoDisks) {
		faults := vfstest.NewFault(n.fs, clock.System{})
		n.startWatched(faults, "/wal")
		faults.Add(vfstest.Rule{Op: vfstest.OpStat, Path: "lock", Err: syscall.EIO})
		time.Sleep(vanishedInterval)
		n.must(n.s.failed())
	})
}

// An operator makes room on a full disk.
func TestDeletedWALFiles(t *testing.T) {
	for setting, dir := range map[string]string{"": "/data/wal", "/wal": "/wal"} {
		withTwoDisks(t, dir, func(t *testing.T, n *twoDisks) {
			deleteOldest := func(records int) {
				wantFatal := n.startWatched(n.fs, setting)
				n.write(records)
				oldest := n.s.wal.NeededFiles()[0]
				n.must(errors.Join(n.fs.Remove(oldest), n.fs.SyncDir(dir)))
				time.Sleep(vanishedInterval)
				wantFatal("the WAL file " + oldest + " was deleted")
				n.cutPower()
			}
			deleteOldest(20) // the last checkpoint needs only a newer file
			n.startWith(setting)
			n.stop()
			_, refused := ResetWAL(t.Context(), n.fs, "/data", true, false)
			if refused == nil || !strings.Contains(refused.Error(), "move all its files") {
				t.Fatalf("reset with the other files in place: %v", refused)
			}

			deleteOldest(0)
			n.must(errors.Join(n.fs.RemoveAll(dir), n.fs.SyncDir(path.Dir(dir))))
			n.refuses(setting, "chronik log reset-wal /data")
			if _, err := ResetWAL(t.Context(), n.fs, "/data", false, false); !errors.Is(err, ErrWALNeeded) {
				t.Fatalf("reset without accepting a loss: %v", err)
			}
			_, err := ResetWAL(t.Context(), n.fs, "/data", true, false)
			n.must(err)
			n.cutPower()
			n.startWith(setting)
			n.cutPower()
			n.startWith(setting)
		})
	}
}

func TestEarlierCleanStopDoesNotHideMissingWAL(t *testing.T) {
	for _, late := range []bool{false, true} {
		withTwoDisks(t, fmt.Sprint("late checkpoint: ", late), func(_ *testing.T, n *twoDisks) {
			n.startWith("")
			n.stop()
			n.startWith("")
			if late {
				n.must(n.s.writeCheckpoint(n.s.cleanStart)) // it began before the first record
			}
			n.cutPower()
			n.must(n.fs.RemoveAll("/data/wal"))
			n.refuses("", "chronik log reset-wal /data")
		})
	}
}

func TestReleasedWALFileMayVanish(t *testing.T) {
	withTwoDisks(t, "during the check", func(_ *testing.T, n *twoDisks) {
		faults := vfstest.NewFault(n.fs, clock.System{})
		n.startWatched(faults, "")
		n.write(20)
		faults.Add(vfstest.Rule{Op: vfstest.OpStat, Path: "*.wal", Times: 1, Hook: func(_ vfstest.Operation, name string) {
			n.must(errors.Join(n.s.Checkpoint(), n.fs.RemoveAll(name)))
		}})
		time.Sleep(vanishedInterval)
		n.must(n.s.failed())
	})
}

// redirected is a file system on which locks and reads go to the given files, whatever the name.
type redirected struct {
	vfs.OS
	locks, reads string
}

func (r redirected) Lock(string) (io.Closer, error) { return r.OS.Lock(r.locks) }
func (r redirected) Open(string) (vfs.File, error)  { return r.OS.Open(r.reads) }

func TestNewInodeNumberProvesNothing(t *testing.T) {
	name := path.Join(t.TempDir(), lockName)
	lock, err := vfs.OS{}.Lock(name)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	held := name + ".held"
	if err := errors.Join(os.Rename(name, held), os.WriteFile(name, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for why, fsys := range map[string]redirected{
		"only the number changes": {locks: held, reads: held},
		"locks go by the number":  {locks: name, reads: held},
		"reads are stale":         {locks: held, reads: name},
		"reads fail":              {locks: name, reads: name + ".missing"},
	} {
		if proof := absent(fsys, name, lock); proof != nil {
			t.Errorf("%s: %v", why, proof)
		}
	}
	if absent(vfs.OS{}, name, lock) == nil {
		t.Error("another file is not noticed")
	}
}
