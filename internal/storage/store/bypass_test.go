package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

// bypassing is a store with one partition whose appends bypass the WAL.
type bypassing struct {
	t     *testing.T
	mem   *vfstest.Mem
	fault *vfstest.Fault
	s     *Store
	p     *Partition
	want  []string
}

func withBypass(t *testing.T, test func(t *testing.T, b *bypassing)) {
	synctest.Test(t, func(t *testing.T) {
		b := &bypassing{t: t, mem: vfstest.NewMem(0)}
		b.open()
		defer func() { _ = b.s.Close() }()
		b.list()
		test(t, b)
	})
}

func (b *bypassing) open() {
	b.fault = vfstest.NewFault(b.mem, clock.System{})
	b.s = openStore(b.t, b.fault, func(o *testOptions) {
		o.Config.Topic.Sync = config.SyncBackground
		o.Config.Topic.SegmentBytes = 16 << 10
		o.Config.Topic.RetentionMillis = -1
		o.Config.Transactions.Verify = false
	})
	b.p = create(b.t, b.s, 0)
}

// list appends a record, and waits until later ones can bypass the WAL.
func (b *bypassing) list() {
	b.add(1)
	time.Sleep(2 * spaceRetry)
}

// add appends n records of one size, and returns the number of new records in the WAL.
func (b *bypassing) add(n int) (logged int) {
	before := b.s.wal.Next()
	for range n {
		value := fmt.Sprint(len(b.want))
		b.want = append(b.want, value)
		produce(b.t, b.p, 1, 1000, value)
	}
	waitDurable(b.t, b.p)
	return int(b.s.wal.Next() - before)
}

// restart opens what a crash has left.
func (b *bypassing) restart(left *vfstest.Mem) {
	_ = b.s.Close()
	b.mem = left
	b.open()
}

func (b *bypassing) stopAndStart() {
	if err := b.s.Close(); err != nil {
		b.t.Fatal(err)
	}
	b.restart(b.mem.PowerLoss(nil))
}

func (b *bypassing) hasAll() {
	b.t.Helper()
	sameContent(b.t, b.s, [][]string{b.want})
}

func (b *bypassing) reports(want ...kafka.TopicID) {
	b.t.Helper()
	if got := b.s.Unsynced(); !slices.Equal(got, want) {
		b.t.Errorf("unsynced topics %v, want %v", got, want)
	}
}

func TestBackgroundSurvivesKill(t *testing.T) {
	withBypass(t, func(t *testing.T, b *bypassing) {
		b.stopAndStart()
		b.list()
		if logged := b.add(40); logged != 0 {
			t.Errorf("the WAL got %d records", logged)
		}
		b.restart(b.mem.Kill())
		b.hasAll()
		b.restart(b.mem.PowerLoss(nil))
		b.hasAll()
	})
}

// A power loss leaves a prefix with all records before the last background sync, even if the disk
// was full at that time.
func TestBackgroundBoundsPowerLoss(t *testing.T) {
	for seed := range uint64(20) {
		withBypass(t, func(t *testing.T, b *bypassing) {
			b.add(30)
			heal := b.fault.Add(vfstest.Rule{Op: vfstest.OpWrite | vfstest.OpCreate, Err: syscall.ENOSPC})
			time.Sleep(config.BackgroundSyncInterval)
			heal()
			synced := len(b.want)
			b.add(30)
			b.restart(b.mem.PowerLoss(rand.New(rand.NewPCG(seed, 0))))
			b.want = b.want[:max(synced, int(b.p.LogEnd()))]
			b.hasAll()
		})
	}
}

// Neither the truncated end of a segment nor a deleted segment comes back.
func TestBackgroundTruncationLasts(t *testing.T) {
	for to := range kafka.Offset(20) {
		withBypass(t, func(t *testing.T, b *bypassing) {
			b.add(20)
			b.stopAndStart() // or the return to the WAL would sync the truncation
			if err := b.p.Truncate(background, to); err != nil {
				t.Fatal(err)
			}
			b.want = b.want[:to]
			b.list() // the truncated batches would continue this one
			b.restart(b.mem.PowerLoss(nil))
			b.hasAll()
		})
	}
}

func TestBackgroundIsReportedUntilForgotten(t *testing.T) {
	withBypass(t, func(_ *testing.T, b *bypassing) {
		b.stopAndStart()
		b.reports()
		b.list()
		b.restart(b.mem.PowerLoss(nil))
		b.reports(id(0).Topic)
		b.stopAndStart() // before the node could register
		b.reports(id(0).Topic)
		b.s.ForgetUnsynced()
		time.Sleep(time.Second)
		b.restart(b.mem.PowerLoss(nil))
		b.reports()
	})
}

func TestBackgroundSwitchedToCommit(t *testing.T) {
	withBypass(t, func(_ *testing.T, b *bypassing) {
		b.add(30)
		c := *b.p.topic()
		c.Sync = config.SyncCommit
		b.s.Reconfigure(id(0), c)
		time.Sleep(time.Second)
		b.restart(b.mem.PowerLoss(nil))
		b.hasAll()
		b.reports()
	})
}

func TestBackgroundSyncsTransactions(t *testing.T) {
	withBypass(t, func(t *testing.T, b *bypassing) {
		transact := func(producer kafka.ProducerID) {
			rb := record.NewBuilder()
			rb.ProducerID = producer
			rb.ProducerEpoch = 0
			rb.BaseSequence = 0
			rb.Transactional = true
			rb.Add(1000, nil, []byte("t"))
			if _, err := b.p.Append(rb.Build(), 1, record.FromClient); err != nil {
				t.Fatal(err)
			}
			b.want = append(b.want, "t")
			waitDurable(t, b.p)
		}
		transact(7)
		time.Sleep(transactionPause)
		if logged := b.add(30); logged != 0 {
			t.Errorf("the WAL got %d records after the pause", logged)
		}
		transact(8)
		b.restart(b.mem.PowerLoss(nil))
		b.hasAll()
	})
}

func TestBackgroundUsesWALUntilListed(t *testing.T) {
	withBypass(t, func(t *testing.T, b *bypassing) {
		b.stopAndStart()
		heal := b.fault.Add(vfstest.Rule{Path: bypassName, Op: vfstest.OpWrite, Err: syscall.ENOSPC})
		b.list()
		if logged := b.add(5); logged != 5 {
			t.Errorf("the WAL got %d of 5 records of an unlisted log", logged)
		}
		heal()
		b.list()
		if logged := b.add(5); logged != 0 {
			t.Errorf("the WAL got %d records although there is space again", logged)
		}
	})
}

func TestBackgroundListDamaged(t *testing.T) {
	withBypass(t, func(t *testing.T, b *bypassing) {
		const name = "data/" + bypassName
		b.add(50)
		time.Sleep(3 * time.Second) // the tail in memory is written
		left := b.mem.Kill()
		if err := left.Corrupt(name, 20, 1); err != nil {
			t.Fatal(err)
		}
		var files []string
		_, err := Verify(background, left, "data", "", nil, func(p Problem) { files = append(files, p.File) })
		if !slices.Contains(files, name) {
			t.Errorf("verify names %v: %v", files, err)
		}
		for range 2 { // the second start is after a clean stop, before any controller has heard of it
			b.restart(left)
			if got := content(t, b.p); !slices.Equal(got, b.want) || len(b.s.Unsynced()) != 1 {
				t.Errorf("%d of %d records; unsynced topics: %v", len(got), len(b.want), b.s.Unsynced())
			}
		}
		if _, err := readBypass(left, "data"); err != nil {
			t.Error(err)
		}
	})
}
