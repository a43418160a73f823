package controller

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/vfs"
	"chronik/internal/storage/wal"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

const (
	walDir   = "/data/metadata"
	markFile = "/data/metadata.mark"
)

// walDamage damages the metadata WAL on a disk. earlier is a copy of the disk from before the
// changes that must not be lost.
type walDamage func(t *testing.T, disk, earlier *vfstest.Mem)

var walDamages = map[string]walDamage{
	"cut": func(t *testing.T, disk, earlier *vfstest.Mem) {
		rewriteNewest(t, disk, earlier, func(b []byte, end int64) []byte { return b[:end] })
	},
	"zeroed": func(t *testing.T, disk, earlier *vfstest.Mem) {
		rewriteNewest(t, disk, earlier, func(b []byte, end int64) []byte { clear(b[end:]); return b })
	},
	"flipped": func(t *testing.T, disk, earlier *vfstest.Mem) {
		rewriteNewest(t, disk, earlier, func(b []byte, _ int64) []byte { b[4096+20] ^= 1; return b })
	},
	"newest file lost": func(t *testing.T, disk, _ *vfstest.Mem) { noError(t, disk.Remove(newestFile(t, disk).Path)) },
	"directory lost":   func(t *testing.T, disk, _ *vfstest.Mem) { noError(t, disk.RemoveAll(walDir)) },
	"older copy":       restoreWAL,
	"older copy without mark": func(t *testing.T, disk, earlier *vfstest.Mem) {
		restoreWAL(t, disk, earlier)
		noError(t, disk.Remove(markFile))
	},
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newestFile(t *testing.T, disk *vfstest.Mem) wal.FileInfo {
	in, err := wal.Inspect(disk, walDir, 0, nil)
	noError(t, err)
	return slices.MaxFunc(in.Files, func(a, b wal.FileInfo) int { return int(a.Number) - int(b.Number) })
}

// rewriteNewest changes the newest file, and tells change where the file ended earlier.
func rewriteNewest(t *testing.T, disk, earlier *vfstest.Mem, change func(b []byte, end int64) []byte) {
	file, end := newestFile(t, disk), int64(4096)
	if old := newestFile(t, earlier); old.Number == file.Number {
		end = old.End
	}
	b, err := vfs.ReadFile(disk, file.Path)
	noError(t, err)
	noError(t, vfs.ReplaceFile(disk, file.Path, change(b, end)))
}

func restoreWAL(t *testing.T, disk, earlier *vfstest.Mem) {
	noError(t, disk.RemoveAll(walDir))
	noError(t, disk.MkdirAll(walDir))
	names, err := earlier.ReadDir(walDir)
	noError(t, err)
	for _, name := range names {
		b, err := vfs.ReadFile(earlier, path.Join(walDir, name))
		noError(t, err)
		noError(t, vfs.ReplaceFile(disk, path.Join(walDir, name), b))
	}
}

// commitOnTwo leaves all three nodes down, and the topic "precious" on the disks of the first two.
// It returns a copy of the first disk from before the topic.
func commitOnTwo(t *testing.T, f *fleet, stop func(*machine)) *vfstest.Mem {
	f.startAll()
	f.formed()
	f.converged()
	noError(t, f.machines[2].stop())
	noError(t, f.leader().create("earlier", time.Minute))
	time.Sleep(5 * time.Second)
	earlier := f.machines[0].fs.Clone()
	for _, name := range []string{"precious", "later"} {
		noError(t, f.leader().create(name, time.Minute))
	}
	time.Sleep(time.Second)
	stop(f.machines[0])
	stop(f.machines[1])
	return earlier
}

func (f *fleet) allHave(topic string) {
	f.t.Helper()
	f.formed()
	f.converged()
	if f.machines[0].controller().Image().Topic(topic) == nil {
		f.t.Fatalf("the committed topic %s is lost", topic)
	}
}

func (m *machine) fatal() error {
	m.p.mu.Lock()
	defer m.p.mu.Unlock()
	return m.p.fatal
}

// A voter that has lost a committed entry elects no leader without it, whichever node starts last.
func TestLostEntriesElectNobody(t *testing.T) {
	for name, damage := range walDamages {
		for _, order := range [][3]int{{0, 2, 1}, {0, 1, 2}, {1, 2, 0}} {
			for how, stop := range map[string]func(*machine){
				"kill":  func(m *machine) { m.kill(nil) },
				"power": func(m *machine) { m.kill(rand.New(rand.NewPCG(1, 2))) },
				"stop":  func(m *machine) { _ = m.stop() },
			} {
				t.Run(fmt.Sprint(name, order, how), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						f := newFleet(t, 31, 3)
						defer f.close()
						earlier := commitOnTwo(t, f, stop)
						damage(t, f.machines[0].fs, earlier)
						for _, i := range order {
							f.machines[i].start()
							time.Sleep(5 * time.Second)
						}
						f.allHave("precious")
						// The refilled node is a full voter again.
						f.leads(f.machines[0])
					})
				})
			}
		}
	}
}

// The damaged voter and an intact one are a majority. The loss is remembered across a restart.
func TestDamagedVoterElectsIntactOne(t *testing.T) {
	for _, name := range []string{"cut", "flipped"} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, 32, 3)
			defer f.close()
			damaged, intact, behind := f.machines[0], f.machines[1], f.machines[2]
			earlier := commitOnTwo(t, f, func(m *machine) { m.kill(nil) })
			walDamages[name](t, damaged.fs, earlier)
			behind.start()
			for range 2 {
				damaged.start()
				time.Sleep(10 * time.Second)
				damaged.kill(nil)
			}
			behind.kill(nil)
			damaged.start()
			intact.start()
			f.eventually("the refill", time.Minute, damaged.registered)
			behind.start()
			f.allHave("precious")
		})
	}
}

// A leader refills a follower although it remembers what that follower had acknowledged, and keeps
// its term.
func TestLeaderRefillsFollower(t *testing.T) {
	for name, damage := range walDamages {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, 33, 3)
				defer f.close()
				f.startAll()
				f.formed()
				m, leader := f.machines[0], f.machines[1]
				f.leads(leader)
				earlier := m.fs.Clone()
				noError(t, m.stop()) // so that the loss includes a registration, like that of an old copy
				m.start()
				f.formed()
				noError(t, leader.create("precious", time.Minute))
				f.converged()
				term := leader.controller().Status().Term
				m.kill(nil)
				damage(t, m.fs, earlier)
				m.start()
				f.allHave("precious")
				if now := leader.controller().Status().Term; now != term || m.fatal() != nil {
					t.Errorf("term %d became %d; fatal error: %v", term, now, m.fatal())
				}
				f.leads(m)
			})
		})
	}
}

// After a power loss of all nodes, any two elect a leader.
func TestMarkIsNeverAhead(t *testing.T) {
	for seed := range testkit.Seeds(t, 30, 10) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 34))
			f := newFleet(t, 34, 3)
			f.snapshot = 2 << 10
			f.sync = time.Millisecond
			defer f.close()
			f.startAll()
			f.formed()
			leader := f.leader()
			victim := f.machines[rng.IntN(3)]
			victim.fs.KillAfter(1+rng.Int64N(100), rng)
			for i := 0; !victim.died(); i++ {
				_ = leader.create(fmt.Sprint("t", i), time.Second) // fails if the victim leads
			}
			for _, m := range f.machines {
				m.kill(rng)
				in, err := Inspect(m.fs, walDir)
				noError(t, err)
				noError(t, in.Loss)
			}
			victim.start()
			f.machines[int(victim.id)%3].start()
			f.eventually("a registration", time.Minute, victim.registered)
		})
	}
}

func TestAllMarksLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 35, 3)
		defer f.close()
		commitOnTwo(t, f, func(m *machine) { m.kill(nil) })
		for _, m := range f.machines {
			noError(t, m.fs.Corrupt(markFile, 20, 1))
		}
		f.startAll()
		f.allHave("precious")
		for _, m := range f.machines {
			if found, err := readMark(m.fs, walDir); !found.exists() {
				t.Errorf("node %d has no new mark: %v", m.id, err)
			}
		}
	})
}

func TestLostVoteIsRestored(t *testing.T) {
	o := Options{}
	o.setDefaults()
	for _, stored := range []uint64{4, 5} {
		r := joining(&raftpb.HardState{Term: &stored})
		_, err := o.compareMark(r, mark{member: 1, term: 5, vote: 7})
		if err != nil || r.hardState.GetTerm() != 5 || r.hardState.GetVote() != 7 {
			t.Errorf("the WAL ends in term %d: hard state %v, error %v", stored, r.hardState, err)
		}
	}
}

// Nobody can refill a single node, so it refuses to start until an operator accepts the loss.
func TestSingleNodeNamesItsLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewMem(0)
		c := mustOpen(t, Options{FS: disk})
		register(t, c, 1)
		earlier := disk.Clone()
		create(t, c, "precious", 1)
		mustClose(t, c)
		walDamages["cut"](t, disk, earlier)
		if in, err := Inspect(disk, walDir); err != nil || in.Loss == nil {
			t.Errorf("Inspect reports no loss: %v", err)
		}
		_, err := Open(Options{FS: disk, Dir: walDir, NodeID: 1, Directory: directory})
		if err == nil || !strings.Contains(err.Error(), "remove "+markFile) {
			t.Fatalf("got %v, want a refusal with the next step", err)
		}
		noError(t, disk.Remove(markFile))
		c = mustOpen(t, Options{FS: disk})
		register(t, c, 2)
		mustClose(t, c)
	})
}

// If a loss went unnoticed, the node that still has the entries stops and keeps them.
func TestDivergedNodeStops(t *testing.T) {
	for _, later := range []int{0, 10, 200} { // the last one leads to a snapshot
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, 36, 3)
			defer f.close()
			restored, intact, behind := f.machines[0], f.machines[1], f.machines[2]
			restored.fs = commitOnTwo(t, f, func(m *machine) { m.kill(nil) })
			restored.start()
			behind.start()
			for i := range later {
				noError(t, f.leader().create(fmt.Sprint("other", i), time.Minute))
			}
			time.Sleep(10 * time.Second)
			intact.start()
			f.eventually("ErrDiverged", time.Minute, func() bool { return errors.Is(intact.fatal(), ErrDiverged) })
			intact.kill(nil)
			if got := f.leader().controller().Diverged(); len(got) != 1 || got[0] != intact.id {
				t.Errorf("the controller reports %v as diverged", got)
			}
			if in, err := Inspect(intact.fs, walDir); err != nil || in.Image.Topic("precious") == nil {
				t.Errorf("the node has not kept its metadata: %v", err)
			}
		})
	}
}

// The commit index is saved with the next entry, but the last entry has none.
func TestLossOfLastEntryIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 37, 3)
		defer f.close()
		restored, intact, behind := f.machines[0], f.machines[1], f.machines[2]
		f.startAll()
		f.formed()
		f.converged()
		noError(t, behind.stop())
		time.Sleep(30 * time.Second)
		earlier := restored.fs.Clone()
		noError(t, f.leader().create("precious", time.Minute))
		time.Sleep(10 * time.Millisecond)
		restored.kill(nil)
		intact.kill(nil)
		restored.fs = earlier
		restored.start()
		behind.start()
		time.Sleep(10 * time.Second)
		intact.start()
		f.eventually("ErrDiverged", time.Minute, func() bool { return errors.Is(intact.fatal(), ErrDiverged) })
	})
}

// After a vote was lost, a leader can have other entries under the same term.
func TestOtherEntryOfTheSameTermContradicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 36, 3)
		defer f.close()
		f.startAll()
		f.formed()
		noError(t, f.leader().create("precious", time.Minute))
		f.converged()
		f.machines[0].inLoop(func(l *loop) {
			index := uint64(l.image.Offset())
			own, _ := l.storage.Entries(index, index+1, 1<<20)
			before, _ := l.storage.Term(index - 1)
			other := &raftpb.Entry{Term: own[0].Term, Index: &index, Data: []byte("other")}
			for e, differs := range map[*raftpb.Entry]bool{own[0]: false, other: true} {
				m := &raftpb.Message{Type: raftpb.MsgApp.Enum(), Index: new(index - 1), LogTerm: &before, Entries: []*raftpb.Entry{e}}
				if proof := l.contradiction(m); (proof != "") != differs {
					t.Errorf("the entry differs: %v; the proof is %q", differs, proof)
				}
			}
		})
	})
}

// An append that does not repeat the other entry reveals it by its checksum.
func TestOtherPreviousEntryContradicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 36, 3)
		defer f.close()
		f.startAll()
		f.formed()
		noError(t, f.leader().create("precious", time.Minute))
		f.converged()
		f.machines[0].inLoop(func(l *loop) {
			m := &raftpb.Message{Type: raftpb.MsgApp.Enum(), Index: new(uint64(l.image.Offset())), LogTerm: new(l.imageTerm)}
			l.namePrevious(m)
			if proof := l.contradiction(m); len(m.GetContext()) == 0 || proof != "" {
				t.Errorf("the checksum %x of the same entry proves %q", m.GetContext(), proof)
				return
			}
			m.Context[0]++
			if l.contradiction(m) == "" {
				t.Error("another checksum proves nothing")
			}
		})
	})
}

// An older copy, mark included, elects nobody while an intact voter is a little late.
func TestOlderCopyAwaitsLateVoter(t *testing.T) {
	for _, late := range []time.Duration{0, 600 * time.Millisecond, 4 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, 38, 3)
			defer f.close()
			restored, intact, behind := f.machines[0], f.machines[1], f.machines[2]
			restored.fs = commitOnTwo(t, f, func(m *machine) { m.kill(nil) })
			restored.start()
			behind.start()
			time.Sleep(late)
			intact.start()
			f.allHave("precious")
		})
	}
}

// The older copy and the third node both remember the intact voter as fenced.
func TestOlderCopyAwaitsFencedVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 39, 3)
		defer f.close()
		restored, intact, behind := f.machines[0], f.machines[1], f.machines[2]
		f.startAll()
		f.formed()
		noError(t, intact.stop())
		time.Sleep(30 * time.Second)
		behind.kill(nil)
		restored.kill(nil)
		earlier := restored.fs.Clone()
		restored.start()
		intact.start()
		noError(t, f.leader().create("precious", time.Minute))
		restored.kill(nil)
		intact.kill(nil)
		restored.fs = earlier
		restored.start()
		behind.start()
		time.Sleep(2 * time.Second)
		intact.start()
		f.eventually("the topic", time.Minute, func() bool { return behind.controller().Image().Topic("precious") != nil })
	})
}

// A start waits no longer than the other voters need.
func TestStartAwaitsOnlyMissingVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 39, 3)
		defer f.close()
		commitOnTwo(t, f, func(m *machine) { m.kill(nil) })
		f.startAll()
		f.eventually("a registration", electionTicks*tickInterval, f.machines[0].registered)
	})
}

// Of two voters, one loses an entry that the other never had. The entry was not committed, so they
// go on without it.
func TestLostUncommittedEntryBlocksNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 40, 2)
		defer f.close()
		f.startAll()
		f.formed()
		damaged, other := f.machines[0], f.machines[1]
		f.leads(damaged)
		f.converged()
		earlier := damaged.fs.Clone()
		other.kill(nil)
		if damaged.create("uncommitted", 100*time.Millisecond) == nil {
			t.Fatal("one of two voters has committed an entry")
		}
		damaged.kill(nil)
		walDamages["cut"](t, damaged.fs, earlier)
		if in, err := Inspect(damaged.fs, walDir); err != nil || in.Loss == nil {
			t.Fatalf("the WAL has lost nothing: %v", err)
		}
		f.startAll()
		f.formed()
	})
}

// Two voters that have both lost a committed entry do not take that for proof that it was
// uncommitted.
func TestTwoDamagedVotersElectNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 41, 3)
		defer f.close()
		commitOnTwo(t, f, func(m *machine) { m.kill(nil) })
		for _, m := range f.machines[:2] {
			found, err := readMark(m.fs, walDir)
			noError(t, err)
			found.last.index += 5 // as if the WAL had lost these entries
			noError(t, vfs.ReplaceFile(m.fs, markFile, found.encode()))
		}
		f.startAll()
		time.Sleep(time.Minute)
		for _, m := range f.machines {
			if m.registered() {
				t.Errorf("node %d has registered", m.id)
			}
		}
	})
}
