package store

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/testing/vfstest"
)

// filledStore has three partitions with records. It returns the disk after a clean stop, or after a
// kill that leaves records in the WAL.
func filledStore(t *testing.T, clean bool) *vfstest.Mem {
	t.Helper()
	fs := vfstest.NewMem(0)
	s := openStore(t, fs, func(o *testOptions) { o.Config.Topic.SegmentBytes = 8 << 10 })
	for n := range 3 {
		p := create(t, s, n)
		if err := p.StartEpoch(background, 0); err != nil {
			t.Fatal(err)
		}
		for i := range 30 {
			produce(t, p, 0, 1000, fmt.Sprint(n, "-", i))
			if i == 20 {
				waitDurable(t, p)
				if err := s.Checkpoint(); err != nil {
					t.Fatal(err)
				}
			}
		}
		waitDurable(t, p)
	}
	if !clean {
		fs = fs.Kill()
	}
	_ = s.Close()
	return fs
}

// TestStartWithMissingFiles removes or damages files of one partition while the node is stopped.
// The node starts, the partition counts as damaged, its intact records and the other partitions are
// served, and all accept appends. After it was emptied and filled again, nothing of the damage is
// left.
func TestStartWithMissingFiles(t *testing.T) {
	dir := path.Join("data", partitionsDir, id(1).String())
	for name, harm := range map[string]func(fs *vfstest.Mem) error{
		"directory": func(fs *vfstest.Mem) error { return fs.RemoveAll(dir) },
		"newest segment": func(fs *vfstest.Mem) error {
			names, err := fs.ReadDir(dir)
			last := ""
			for _, name := range names {
				if path.Ext(name) == ".log" {
					last = name
				}
			}
			return errors.Join(err, fs.Remove(path.Join(dir, last)))
		},
		"files": func(fs *vfstest.Mem) error { return errors.Join(fs.RemoveAll(dir), fs.MkdirAll(dir)) },
		"first segment": func(fs *vfstest.Mem) error {
			return errors.Join(fs.Remove(path.Join(dir, log.SegmentName(0))), fs.Remove(path.Join(dir, "00000000000000000000.index")))
		},
		"swap": func(fs *vfstest.Mem) error { // the log does not open
			f, err := fs.Create(path.Join(dir, "swap"))
			if err == nil {
				_, err = f.WriteAt([]byte("not a swap file"), 0)
			}
			return err
		},
	} {
		for _, clean := range []bool{true, false} {
			t.Run(fmt.Sprint(name, " ", clean), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					fs := filledStore(t, clean)
					if err := harm(fs); err != nil {
						t.Fatal(err)
					}
					s := openStore(t, fs, nil)
					p := s.Partition(id(1))
					if len(p.Damaged()) == 0 {
						t.Error("the loss was not found before the first use")
					}
					if _, err := p.opened(); err != nil {
						t.Fatal(err)
					}
					if len(p.Damaged()) == 0 || p.LogEnd() != 30 {
						t.Fatalf("log end %d, damage %v", p.LogEnd(), p.Damaged())
					}
					damaged := func(o kafka.Offset) bool {
						for _, d := range p.Damaged() {
							if d.First <= o && o < d.End {
								return true
							}
						}
						return false
					}
					refused := readAround(t, p)
					for o := range p.LogEnd() {
						if refused[o] != damaged(o) {
							t.Errorf("offset %d: rejected %v, damage %v", o, refused[o], p.Damaged())
						}
					}
					if aside := name == "swap"; p.Aside() != aside || aside && len(asideFiles(t, fs)) != 1 {
						t.Errorf("set aside: %v, %v", p.Aside(), asideFiles(t, fs))
					}
					for n := range 3 {
						q := s.Partition(id(n))
						if n != 1 && len(content(t, q)) != 30 {
							t.Errorf("partition %d lost records", n)
						}
						produce(t, q, 0, 10, "more")
						waitDurable(t, q)
					}
					if err := s.Close(); err != nil {
						t.Fatal(err)
					}
					s = openStore(t, fs, nil) // it still is damaged
					defer s.Close()
					p = s.Partition(id(1))
					if _, err := p.opened(); err != nil || len(p.Damaged()) == 0 {
						t.Fatalf("after another start: %v, damage %v", err, p.Damaged())
					}
					if err := p.Truncate(background, p.Damaged()[0].First); err != nil {
						t.Fatal(err)
					}
					for p.LogEnd() < 30 {
						produce(t, p, 0, 10, fmt.Sprint("again ", p.LogEnd()))
					}
					if err := p.DropAside(); err != nil || p.Aside() || len(asideFiles(t, fs)) != 0 || len(p.Damaged()) > 0 {
						t.Errorf("after the repair: %v, %v, %v", err, p.Damaged(), asideFiles(t, fs))
					}
					if n := len(content(t, p)); n != 30 {
						t.Errorf("%d records after the repair", n)
					}
				})
			})
		}
	}
}

// TestUnreadablePartition: the disk cannot read the directory of one partition or open its files,
// whether the log is opened by the recovery, by a later checkpoint or by its first use. The node
// runs on, and the partition counts as damaged. A single error costs nothing. The
// check of the files at the start meets the errors first.
func TestUnreadablePartition(t *testing.T) {
	dir := path.Join("data", partitionsDir, id(1).String())
	for _, rule := range []vfstest.Rule{
		{Op: vfstest.OpReadDir, Err: syscall.EIO, Times: 3},
		{Op: vfstest.OpReadDir, Err: syscall.ENOTDIR, Times: 3},
		{Op: vfstest.OpOpen, Err: syscall.EBADMSG, Times: 4},
		{Op: vfstest.OpReadDir, Err: syscall.EIO, Times: 1},
	} {
		for _, start := range []string{"clean", "recovery", "late"} {
			t.Run(fmt.Sprint(rule.Op, " ", rule.Err, " ", rule.Times, " ", start), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					fs := vfstest.NewFault(filledStore(t, start == "clean"), clock.System{})
					rule.Path = dir
					fs.Add(rule)
					s := openStore(t, fs, map[string]func(*testOptions){"late": lateOptions}[start])
					if err := s.Checkpoint(); err != nil {
						t.Fatal(err)
					}
					p, lost := s.Partition(id(1)), rule.Times > 1
					if _, err := p.opened(); err != nil || p.LogEnd() != 30 || p.Aside() != lost || len(p.Damaged()) > 0 != lost {
						t.Errorf("%v; log end %d, set aside %v, damage %v", err, p.LogEnd(), p.Aside(), p.Damaged())
					}
					for n := range 3 {
						if (n != 1 || !lost) && len(content(t, s.Partition(id(n)))) != 30 {
							t.Errorf("partition %d lost records", n)
						}
					}
					if err := s.Close(); err != nil {
						t.Error(err)
					}
				})
			})
		}
	}
}

func asideFiles(t *testing.T, fs vfs.FS) []string {
	names, err := fs.ReadDir(path.Join("data", damagedDir))
	if err != nil && !strings.Contains(err.Error(), "not exist") {
		t.Fatal(err)
	}
	return names
}

// TestStartWithoutAnyFiles: if no partition has files, the disk that belongs there may not be
// mounted.
func TestStartWithoutAnyFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := path.Join("data", partitionsDir)
		for _, recreated := range []bool{false, true} {
			fs := filledStore(t, true)
			if err := fs.RemoveAll(dir); err != nil {
				t.Fatal(err)
			}
			if recreated {
				if err := fs.MkdirAll(dir); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := Open(background, Options{FS: fs, Dir: "data", NodeID: 1, Config: testConfig()}); err == nil || !strings.Contains(err.Error(), dir) {
				t.Errorf("recreated %v: %v", recreated, err)
			}
		}
	})
}

// TestCheckpointKnowsOfList: a segment that is lost together with the list of segments is damage,
// also if recovery starts from a state in the WAL.
func TestCheckpointKnowsOfList(t *testing.T) {
	dir := path.Join("data", partitionsDir, id(1).String())
	for _, end := range []string{"stop", "crash", "crash after a deletion"} {
		synctest.Test(t, func(t *testing.T) {
			fs := filledStore(t, true)
			s := openStore(t, fs, nil)
			s.FollowLevel(func() compat.Level { return compat.SegmentLists.Level })
			p := s.Partition(id(1))
			p.SetHighWatermark(p.LogEnd())
			err := errors.Join(p.Scrub(), s.Checkpoint())
			if end == "crash after a deletion" {
				err = errors.Join(err, p.SetLogStart(background, 1))
			}
			if end != "stop" {
				fs = fs.Kill()
			}
			_ = s.Close() // it fails after a kill
			for _, name := range []string{log.SegmentName(0), "00000000000000000000.index", "segments"} {
				err = errors.Join(err, fs.Remove(path.Join(dir, name)))
			}
			if err != nil {
				t.Fatal(err)
			}
			s = openUnconfigured(t, fs, nil)
			defer s.Close()
			if damage := s.Partition(id(1)).Damaged(); len(damage) != 1 || !damage[0].Unrecorded() {
				t.Errorf("%s: damage %+v", end, damage)
			}
		})
	}
}

// TestSegmentsAreListedFromTheirLevel: an idle log gets its list once the level allows it. Then the
// loss of a segment is known as soon as the store is open, before the topic's configuration is.
func TestSegmentsAreListedFromTheirLevel(t *testing.T) {
	dir := path.Join("data", partitionsDir, id(1).String())
	for _, level := range []compat.Level{compat.SegmentLists.Level - 1, compat.SegmentLists.Level} {
		synctest.Test(t, func(t *testing.T) {
			fs := filledStore(t, true)
			s := openStore(t, fs, nil)
			s.FollowLevel(func() compat.Level { return level })
			if s.Partition(id(1)).log.Load() != nil {
				t.Error("the start has opened an intact log")
			}
			s.ScrubNow("now", nil)
			time.Sleep(time.Minute)
			fs = fs.Kill()
			_ = s.Close()
			if _, err := fs.Stat(path.Join(dir, "segments")); (err == nil) != (level == compat.SegmentLists.Level) {
				t.Errorf("level %d: %v", level, err)
			}
			if err := errors.Join(fs.Remove(path.Join(dir, log.SegmentName(0))), fs.Remove(path.Join(dir, "00000000000000000000.index"))); err != nil {
				t.Fatal(err)
			}
			s = openUnconfigured(t, fs, nil)
			defer s.Close()
			if damage := s.Partition(id(1)).Damaged(); (len(damage) > 0) != (level == compat.SegmentLists.Level) {
				t.Errorf("level %d: damage %v", level, damage)
			}
		})
	}
}
