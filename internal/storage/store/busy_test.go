package store

import (
	"flag"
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
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

var busyPartitions = flag.Int("busy", 200, "number of busy partitions in the tests of crashes under a backlog")

const (
	busyBatchBytes = 4200
	backlogMax     = 256 // the WAL copies the backlog of more busy partitions
)

// busyStore has a backlog for more partitions than one window of vfs.SyncAll takes. Its sizes are a
// sixteenth of the defaults.
type busyStore struct {
	*saturation
	mem   *vfstest.Mem
	fault *vfstest.Fault
}

func busyConfig() *config.Config {
	c := config.Default()
	c.WALReferenceMinBytes, c.CheckpointBytes, c.WALFileBytes = 16<<10, 16<<20, 4<<20
	return c
}

func busyOptions(o *testOptions) { o.Config = busyConfig() }

// newBusyStore returns once the appends of all partitions are stored by reference, as far as they
// can be.
func newBusyStore(t *testing.T) *busyStore {
	mem, partitions := vfstest.NewMem(0), *busyPartitions
	b := &busyStore{mem: mem}
	b.fault = vfstest.NewFault(b.mem, clock.System{})
	b.saturation = &saturation{disk: vfstest.NewLimited(b.fault, 25e6)}
	b.s = openStore(t, b.disk, busyOptions)
	for n := range partitions {
		b.partitions = append(b.partitions, create(t, b.s, n))
	}
	b.produce(8, 2+partitions/200, 64, busyBatchBytes)
	copied := func(p *Partition) bool {
		return p.DurableEnd() == 0 || partitions <= backlogMax && !p.inBacklog(busyBatchBytes)
	}
	for limit := testkit.NewLimit(time.Minute); slices.ContainsFunc(b.partitions, copied); {
		if limit.Over() {
			t.Fatal("some partitions never join the backlog")
		}
		time.Sleep(50 * time.Millisecond)
	}
	return b
}

// cut cuts the power, and returns what was acknowledged for each partition, and the disk.
func (b *busyStore) cut(loss *rand.Rand) (acknowledged []kafka.Offset, disk *vfstest.Mem) {
	for _, p := range b.partitions {
		acknowledged = append(acknowledged, p.DurableEnd())
	}
	disk = b.mem.PowerLoss(loss)
	b.stop.Store(true)
	_ = b.s.Close()
	b.producers.Wait()
	return acknowledged, disk
}

// atSync runs do at a random call among the next syncs and write-backs of segments.
func (b *busyStore) atSync(rng *rand.Rand, rule vfstest.Rule) (name string) {
	reached := make(chan string, 1)
	rule.Path, rule.Op, rule.Times = "*.log", vfstest.OpSync, 1
	rule.After = rng.IntN(6 * len(b.partitions))
	rule.Hook = func(_ vfstest.Operation, name string) { reached <- name }
	b.fault.Add(rule)
	return <-reached
}

// wantAcknowledged fails unless a partition has its acknowledged records, and no damage.
func wantAcknowledged(t *testing.T, p *Partition, acknowledged kafka.Offset) {
	t.Helper()
	got := content(t, p)
	if len(got) < int(acknowledged) || len(got) != int(p.LogEnd()) || len(p.Damaged()) > 0 {
		t.Fatalf("%s has %d records up to offset %d, %d were acknowledged; damage: %+v",
			p.name(), len(got), p.LogEnd(), acknowledged, p.Damaged())
	}
}

// recoverTwice checks the partitions after a start, and after another append and power loss.
func recoverTwice(t *testing.T, disk *vfstest.Mem, acknowledged []kafka.Offset) {
	t.Helper()
	for range 2 {
		s := openStore(t, disk, busyOptions)
		for n := range acknowledged {
			wantAcknowledged(t, s.Partition(id(n)), acknowledged[n])
			acknowledged[n] = produce(t, s.Partition(id(n)), 0, 10, "again").EndOffset()
		}
		must(t, s.wal.WaitDurable(background, s.wal.Next()-1))
		disk = disk.PowerLoss(nil)
		_ = s.Close()
	}
}

func TestPowerLossInTheMiddleOfAWindow(t *testing.T) {
	for seed := range testkit.Seeds(t, 6, 2) {
		synctest.Test(t, func(t *testing.T) {
			b, rng := newBusyStore(t), rand.New(rand.NewPCG(seed, 1))
			b.atSync(rng, vfstest.Rule{})
			if seed%2 == 0 {
				rng = nil // all that is not synced is lost
			}
			acknowledged, disk := b.cut(rng)
			recoverTwice(t, disk, acknowledged)
		})
	}
}

// The failed call drops the file's pages, and later calls would succeed.
func TestOneSyncFailsAmongMany(t *testing.T) {
	for seed := range testkit.Seeds(t, 6, 2) {
		synctest.Test(t, func(t *testing.T) {
			b := newBusyStore(t)
			name := b.atSync(rand.New(rand.NewPCG(seed, 2)), vfstest.Rule{Err: syscall.EIO})
			for limit := testkit.NewLimit(time.Minute); b.s.failed() == nil && !limit.Over(); {
				time.Sleep(100 * time.Millisecond)
			}
			if err := b.s.failed(); !strings.Contains(fmt.Sprint(err), name) {
				t.Errorf("a sync of %s has failed, and the store's error is %v", name, err)
			}
			acknowledged, disk := b.cut(nil)
			recoverTwice(t, disk, acknowledged)
		})
	}
}

// After a power loss under a backlog, a sector of one partition cannot be read. That costs at most
// the batches in the sector, which are reported and keep their offsets.
func TestSectorFailsAmongBusyPartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBusyStore(t)
		b.atSync(rand.New(rand.NewPCG(0, 3)), vfstest.Rule{})
		acknowledged, disk := b.cut(nil)
		batchBytes := int64(len(batch(busyBatchBytes, "v")))
		for seed := range testkit.Seeds(t, 6, 2) {
			rng := rand.New(rand.NewPCG(seed, 4))
			victim := rng.IntN(len(acknowledged))
			offset := rng.Int64N(int64(acknowledged[victim]))
			name := path.Join(b.s.partitionDir(id(victim)), "00000000000000000000.log")
			sector := vfstest.Sector{Name: name, Page: offset * batchBytes / 4096}
			s := openStore(t, vfstest.NewBadSector(disk.Clone(), sector, vfstest.Unreadable), busyOptions)
			for n := range acknowledged {
				if n != victim {
					wantAcknowledged(t, s.Partition(id(n)), acknowledged[n])
				}
			}
			p := s.Partition(id(victim))
			if p.LogEnd() < acknowledged[victim] {
				t.Fatalf("seed %d: the log ends at %d, %d were acknowledged", seed, p.LogEnd(), acknowledged[victim])
			}
			for at := range int64(acknowledged[victim]) {
				_, _, err := readCopy(p, nil, kafka.Offset(at), 1, p.LogEnd(), true)
				if err != nil && (!sector.Overlaps(name, at*batchBytes, (at+1)*batchBytes) || len(p.Damaged()) == 0) {
					t.Fatalf("seed %d: %v is bad, offset %d: %v; damage: %+v", seed, sector, at, err, p.Damaged())
				}
			}
			_ = s.Close() // it fails if it writes the sector
		}
	})
}
