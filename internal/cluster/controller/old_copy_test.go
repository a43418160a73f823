package controller

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/testing/vfstest"
)

// TestRestoredFromBackup: a node whose disk was restored to an earlier state stops with ErrOldCopy,
// whether the controller still knows what the node had acknowledged or another one was elected. It
// takes none of the entries that it lacks, and the proof outlasts a power loss. The other nodes
// continue.
func TestRestoredFromBackup(t *testing.T) {
	for _, elect := range []bool{false, true} {
		for _, later := range []int{10, 200} { // the second one leads to a snapshot
			t.Run(fmt.Sprintf("elect=%v,later=%d", elect, later), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { restoreFromBackup(t, elect, later) })
			})
		}
	}
}

// An old copy elects a voter that lags, and stops. The intact voter comes late. Whether it has one
// entry more or many, it must win against the empty entry of that election.
func TestOldCopyHasElectedAVoterThatLags(t *testing.T) {
	for _, topics := range []int{1, 20} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, 39, 3)
			defer f.close()
			f.startAll()
			f.formed()
			f.converged()
			intact := f.leader() // throughout, so that its log ends in an earlier term
			others := lists.Without(f.machines, []*machine{intact})
			behind, restored := others[0], others[1]
			noError(t, restored.stop())
			earlier := restored.fs.Clone()
			restored.start()
			f.eventually("a registration", time.Minute, restored.registered)
			time.Sleep(5 * time.Second) // until it has served
			f.converged()
			behind.kill(nil)
			time.Sleep(5 * time.Second)
			for i := range topics {
				noError(t, f.leader().create(fmt.Sprint("precious", i), time.Minute))
			}
			time.Sleep(time.Second)
			restored.kill(nil)
			noError(t, intact.stop())

			restored.fs = earlier
			restored.start()
			behind.start()
			f.eventually("the proof", time.Minute, func() bool {
				return errors.Is(CheckOldCopy(earlier, walDir), ErrOldCopy)
			})
			restored.kill(nil)
			time.Sleep(10 * time.Second)
			intact.start()
			f.eventually("the topics", time.Minute, func() bool {
				return behind.controller().Image().TopicCount() == topics
			})
		})
	}
}

// After a clean stop of all nodes, the brokers are still in their controlled shutdown, and a node
// that lags gets a snapshot.
func TestOldCopyAfterControlledShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := aged(t, vfstest.NewMem(0), 1, 0)
		mustClose(t, c)
		state := &pb.BrokerFencing{Id: int32(c.o.NodeID), InControlledShutdown: true}
		img, _ := c.Image().Apply(c.Image().Offset()+1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_BrokerFencing{BrokerFencing: state}}}})
		c.process.Store(nil)
		c.o.Directory = img.Broker(c.o.NodeID).Directory
		for found, want := range map[metadata.Offset]error{1: ErrOldCopy, c.Image().Offset(): nil} {
			c.loop.found = uint64(found)
			if err := c.loop.servedBefore(img); !errors.Is(err, want) {
				t.Errorf("a directory with %d entries: %v, want %v", found, err, want)
			}
		}
	})
}

// Only the process whose registration the directory lacks can expose it.
func TestServedIn(t *testing.T) {
	const node = 3
	own, other := [16]byte{1}, [16]byte{2}
	registers := func(id int32, directory [16]byte) *pb.Record {
		b := &pb.BrokerRegistered{Id: id, Directory: directory[:], Incarnation: other[:]}
		return &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: b}}
	}
	fences := func(id int32, fenced bool) *pb.Record {
		return &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: id, Fenced: fenced}}}
	}
	for _, c := range []struct {
		name    string
		found   uint64
		records []*pb.Record // from entry 11 on
		want    error
	}{
		{"it has served", 10, []*pb.Record{registers(node, own), fences(node, false)}, ErrOldCopy},
		{"the directory has its registration", 11, []*pb.Record{registers(node, own), fences(node, false)}, nil},
		{"it died while it registered", 10, []*pb.Record{registers(node, own), fences(node, true)}, nil},
		{"another broker has served", 10, []*pb.Record{registers(node, own), fences(1, false)}, nil},
		{"another disk has served", 10, []*pb.Record{registers(node, own), registers(node, other), fences(node, false)}, nil},
	} {
		var entries []*raftpb.Entry
		for i, record := range c.records {
			data, err := metadata.EncodeEntry(&pb.Entry{Term: 2, Records: []*pb.Record{record}})
			noError(t, err)
			entries = append(entries, &raftpb.Entry{Term: new(uint64(2)), Index: new(uint64(11 + i)), Data: data})
		}
		l := &loop{o: &Options{NodeID: node, Directory: own}, found: c.found, process: new(atomic.Pointer[[16]byte])}
		if err := l.servedIn(entries); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}
}

func restoreFromBackup(t *testing.T, elect bool, later int) {
	f := newFleet(t, 23, 3)
	f.snapshot = 4 << 10
	defer f.close()
	f.startAll()
	f.formed()
	f.voting(1, 2, 3)
	m := f.leader()
	for _, other := range f.machines {
		if other != m {
			m = other // a follower
		}
	}
	if err := m.stop(); err != nil {
		t.Fatal(err)
	}
	backup := m.fs.Clone()
	start := func() {
		m.start()
		f.eventually("the node in service", time.Minute, func() bool {
			b := f.leader().controller().Image().Broker(m.id)
			return m.registered() && b != nil && !b.Fenced
		})
	}
	start()
	for i := range later {
		if err := f.leader().create(fmt.Sprint("later", i), time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	f.converged()
	m.kill(nil)
	if elect {
		old := f.leader()
		if err := old.stop(); err != nil {
			t.Fatal(err)
		}
		old.start()
		f.eventually("a controller", time.Minute, func() bool { return f.leader() != nil })
	}
	before, err := Inspect(backup, walDir)
	noError(t, err)
	noError(t, CheckOldCopy(backup, walDir))
	m.fs = backup
	p := m.start()
	f.eventually("ErrOldCopy", time.Minute, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return errors.Is(p.fatal, ErrOldCopy)
	})
	if err := f.leader().create("after", time.Minute); err != nil {
		t.Error(err)
	}
	m.kill(rand.New(rand.NewPCG(23, 0)))
	if err := CheckOldCopy(m.fs, walDir); !errors.Is(err, ErrOldCopy) {
		t.Errorf("the next start finds %v, want ErrOldCopy", err)
	}
	after, err := Inspect(m.fs, walDir)
	noError(t, err)
	if had, has := before.Image.Broker(m.id).Epoch, after.Image.Broker(m.id).Epoch; has != had {
		t.Errorf("the copy had the registration at entry %d, and has taken that at entry %d", had, has)
	}
	m.wipe()
	m.start()
	f.voting(1, 2, 3)
}
