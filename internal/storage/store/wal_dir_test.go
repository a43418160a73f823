package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/wal"
	"chronik/internal/testing/vfstest"
)

// twoDisks is a node with one partition, whose WAL can be anywhere.
type twoDisks struct {
	t     *testing.T
	fs    *vfstest.Mem
	data  string
	s     *Store
	acked []string
}

func withTwoDisks(t *testing.T, name string, test func(*testing.T, *twoDisks)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n := &twoDisks{t: t, fs: vfstest.NewMem(0), data: "/data"}
			defer n.kill()
			test(t, n)
		})
	})
}

func (n *twoDisks) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *twoDisks) open(fsys vfs.FS, walDir string) (err error) {
	o := testOptions{Options: Options{FS: fsys, Dir: n.data, NodeID: 1, Config: testConfig(), TailAfter: -1}}
	o.Config.WALDir = walDir
	n.s, err = o.open()
	return err
}

// startWith opens the store, checks that it has all acknowledged records, and adds one.
func (n *twoDisks) startWith(walDir string) {
	n.t.Helper()
	n.must(n.open(n.fs, walDir))
	if got := content(n.t, create(n.t, n.s, 1)); !slices.Equal(got, n.acked) {
		n.t.Fatalf("records %v, want %v", got, n.acked)
	}
	n.write(1)
}

func (n *twoDisks) write(count int) {
	p := create(n.t, n.s, 1)
	for range count {
		value := fmt.Sprint(len(n.acked))
		produce(n.t, p, 1, 4000, value)
		waitDurable(n.t, p)
		n.acked = append(n.acked, value)
	}
}

func (n *twoDisks) stop() { n.must(n.s.Close()) }

func (n *twoDisks) kill() {
	n.fs = n.fs.Kill()
	if n.s != nil {
		_ = n.s.Close() // ends its goroutines
	}
}

func (n *twoDisks) cutPower() {
	n.kill()
	n.fs = n.fs.PowerLoss(nil)
}

// restore replaces the directory to with a copy of from.
func (n *twoDisks) restore(snapshot vfs.FS, from, to string) {
	n.must(errors.Join(n.fs.RemoveAll(to), n.fs.MkdirAll(to), n.fs.SyncDir(path.Dir(to))))
	names, err := snapshot.ReadDir(from)
	n.must(err)
	for _, name := range names {
		if b, err := vfs.ReadFile(snapshot, path.Join(from, name)); err == nil {
			n.must(vfs.ReplaceFile(n.fs, path.Join(to, name), b))
		} else {
			n.restore(snapshot, path.Join(from, name), path.Join(to, name))
		}
	}
}

func (n *twoDisks) refuses(walDir, want string) {
	n.t.Helper()
	for range 2 { // a refused start must not prepare the way for the next
		if err := n.open(n.fs, walDir); err == nil || !strings.Contains(err.Error(), want) {
			n.t.Fatalf("start with wal.dir=%s: %v, want %q", walDir, err, want)
		}
	}
}

func (n *twoDisks) problems() (text string) {
	_, err := Verify(background, n.fs, n.data, "", nil, func(p Problem) { text += p.String() })
	n.must(err)
	return text
}

// The records are only in the WAL when the move begins. After the crash, the setting may change
// again.
func TestWALMoveSurvivesACrashAtEachStep(t *testing.T) {
	dirs := []string{"", "/a", "/b"}
	for _, move := range [][2]string{{"", "/a"}, {"/a", "/b"}, {"/a", ""}, {"/a", "/a"}} {
		withTwoDisks(t, fmt.Sprint(move), func(t *testing.T, before *twoDisks) {
			before.startWith(move[0])
			before.cutPower()
			for step, done := int64(1), false; !done; step++ {
				for i, next := range slices.Concat(dirs, dirs) {
					if testing.Short() && (i+int(step))%3 != 0 {
						continue
					}
					n := &twoDisks{t: t, fs: before.fs.Clone(), data: before.data, acked: slices.Clone(before.acked)}
					rng := rand.New(rand.NewPCG(uint64(step), uint64(i)))
					n.fs.KillAfter(step, rng)
					done = n.open(n.fs, move[1]) == nil && n.s.Close() == nil
					n.kill()
					if i >= len(dirs) {
						n.fs = n.fs.PowerLoss(rng)
					}
					n.startWith(next)
					n.cutPower()
					n.startWith(next)
					n.stop()
					n.checkMoved(move[0], next)
				}
			}
		})
	}
}

func (n *twoDisks) checkMoved(from, to string) {
	b, err := vfs.ReadFile(n.fs, "/data/node")
	n.must(err)
	if err := nodeFormat.Check(b); (err == nil) != (to == "") {
		n.t.Fatalf("with wal.dir=%s, an earlier release says: %v", to, err)
	}
	if from == to {
		return
	}
	if from == "" {
		from = "/data/wal"
	}
	if left, _ := wal.Names(n.fs, from); len(left) > 0 {
		n.t.Fatalf("%s still has %v", from, left)
	}
}

func TestOlderDirectoryStopsTheStart(t *testing.T) {
	since := map[string]func(*twoDisks){
		"kill":       func(n *twoDisks) { n.kill() },
		"power loss": func(n *twoDisks) { n.cutPower() },
		"stop":       func(n *twoDisks) { n.stop() },
		"restart":    func(n *twoDisks) { n.kill(); n.startWith("/a"); n.cutPower() },
	}
	for name, end := range since {
		for _, dir := range []string{"/a", "/data"} {
			withTwoDisks(t, name+dir, func(t *testing.T, n *twoDisks) {
				n.startWith("/a")
				old := n.fs.Clone()
				n.write(1)
				if name == "power loss" || name == "kill" && dir == "/data" {
					time.Sleep(2 * markInterval)
				}
				end(n)
				current := n.fs.Clone()
				n.restore(old, dir, dir)
				for _, setting := range []string{"/a", "/b", ""} {
					n.refuses(setting, dir+" is older")
				}
				if got := n.problems(); !strings.Contains(got, dir+" is older") {
					t.Errorf("verify: %q", got)
				}
				n.restore(current, dir, dir)
				n.startWith("/a")
			})
		}
	}
}

func TestWrongWALDirectoryStopsTheStart(t *testing.T) {
	withTwoDisks(t, "missing or empty", func(t *testing.T, n *twoDisks) {
		n.startWith("/a")
		n.kill()
		n.restore(n.fs, "/a", "/remounted")
		n.must(wal.Remove(n.fs, "/a"))
		n.refuses("/a", "/a is older")
		n.must(n.fs.RemoveAll("/a"))
		n.refuses("/a", "/a is missing")
		n.refuses("", "/a is missing")
		n.must(n.fs.Mkdir("/a"))
		n.refuses("/a", "/a is empty")
		n.refuses("/data/wal", "within the data directory")
		n.startWith("/remounted")
		n.cutPower()
		n.startWith("")
	})
	withTwoDisks(t, "foreign", func(t *testing.T, n *twoDisks) {
		n.startWith("/a")
		other := &twoDisks{t: t, fs: n.fs, data: "/other"}
		other.refuses("/a", "in use by another node")
		n.stop()
		other.refuses("/a", "belongs to another data directory")
		if _, err := n.fs.Stat(other.data); err == nil {
			t.Error("a refused start has created the data directory")
		}
		n.must(n.fs.Mkdir(other.data)) // like a mount point without its disk
		other.refuses("/a", "belongs to another data directory")
		other.startWith("")
		other.stop()
		n.refuses("/other/wal", "files of an unknown node")
		other.refuses("/a", "belongs to another data directory")
		n.startWith("/a")
	})
	withTwoDisks(t, "data from before the move", func(t *testing.T, n *twoDisks) {
		n.startWith("")
		n.stop()
		old := n.fs.Clone()
		n.startWith("/a")
		n.kill()
		n.restore(old, "/data", "/data")
		n.refuses("/a", "older or newer copy")
	})
	withTwoDisks(t, "copy", func(t *testing.T, n *twoDisks) {
		n.startWith("/a")
		n.cutPower()
		for _, setting := range []string{"", "/b"} {
			n.restore(n.fs, "/data", "/copy")
			copied := &twoDisks{t: t, fs: n.fs, data: "/copy", acked: slices.Clone(n.acked)}
			copied.refuses(setting, "was copied or moved from /data")
			n.restore(n.fs, "/a", "/copy/wal")
			copied.startWith(setting)
			copied.stop()
		}
		n.startWith("/a")
	})
}

func TestResetWAL(t *testing.T) {
	for _, end := range []string{"stop", "kill", "kill before a checkpoint", "power loss"} {
		withTwoDisks(t, end, func(t *testing.T, n *twoDisks) {
			n.startWith("/a")
			if end != "kill before a checkpoint" {
				n.stop()
				n.startWith("/a")
			}
			n.write(40)
			switch end {
			case "stop":
				n.stop()
			case "power loss":
				n.cutPower()
				n.acked = n.acked[:1]
			default:
				n.kill()
			}
			if _, err := ResetWAL(background, n.fs, n.data, true, false); err == nil {
				t.Fatal("a WAL that exists was reset")
			}
			n.must(n.fs.RemoveAll("/a"))
			n.must(n.fs.SyncDir("/"))
			clean, err := ResetWAL(background, n.fs, n.data, false, false)
			if clean != (end == "stop") || clean == errors.Is(err, ErrWALNeeded) {
				t.Fatalf("clean: %v, %v", clean, err)
			}
			if !clean {
				_, err = ResetWAL(background, n.fs, n.data, true, false)
			}
			n.must(err)
			n.cutPower()
			n.startWith("/a")
			if n.s.Unclean() == clean {
				t.Errorf("unclean: %v", n.s.Unclean())
			}
			n.stop()
			if got := n.problems(); got != "" {
				t.Error(got)
			}
		})
	}
}

func TestFullWALDisk(t *testing.T) {
	full := vfstest.Rule{Path: "*.wal", Op: vfstest.OpWrite, Err: syscall.ENOSPC}
	withTwoDisks(t, "appends", func(t *testing.T, n *twoDisks) {
		faults := vfstest.NewFault(n.fs, clock.System{})
		n.must(n.open(faults, "/a"))
		n.write(1)
		free := faults.Add(full)
		p := n.s.Partition(id(1))
		produce(t, p, 1, 10, "waits")
		time.Sleep(time.Second)
		_, err := p.Append(batch(10, "refused"), 1, record.FromClient)
		if !strings.Contains(fmt.Sprint(err), "WAL directory /a") || !n.s.WALDiskFull() || n.s.DiskFull() || p.DurableEnd() != 1 {
			t.Fatalf("%v; %+v", err, n.s.Stats())
		}
		free()
		waitDurable(t, p)
		n.write(1)
	})
	withTwoDisks(t, "move", func(t *testing.T, n *twoDisks) {
		n.startWith("")
		n.cutPower()
		n.fs.SetCapacity(4 * testConfig().WALFileBytes)
		n.refuses("/a", "lower wal.file.bytes")
		n.fs.SetCapacity(0)
		faults := vfstest.NewFault(n.fs, clock.System{})
		faults.Add(full)
		if err := n.open(faults, "/a"); !strings.Contains(fmt.Sprint(err), "stays in /data/wal") {
			t.Fatal(err)
		}
		n.startWith("/a")
	})
}
