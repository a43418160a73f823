//go:build integration

package ageing

import (
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"runtime"
	"slices"
	"testing"
	"time"

	"chronik/internal/node/broker"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

var periods = flag.Int("periods", 10, "retention periods that the cluster lives through")

const (
	// retention replaces the days of all retention settings. It cannot be shorter, because backups
	// upload segments once an hour.
	retention = time.Hour
	// period is the longest that anything is kept: an offset stays for the retention of its topic,
	// and then for its own.
	period = 2 * retention
	// roundsPerPeriod fills the histories of fixed length within two periods, as days of real use
	// do: metadata backups, cuts, claims, the timeline and the events of the metadata bus.
	roundsPerPeriod = 240
	growthMax       = 1.2
)

func TestMain(m *testing.M) {
	runtime.MemProfileRate = 16 << 10
	nodetest.Main(m)
}

func settings() []string {
	set := []string{
		"bucket=file:///unused", "backup.enable=true", "backup.keep.ms=0",
		"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3", "metadata.wal.file.bytes=1048576",
		fmt.Sprint("offsets.retention.minutes=", retention.Minutes()),
	}
	for name, d := range map[string]time.Duration{
		"log.retention.ms":                retention,
		"producer.id.expiration.ms":       retention,
		"transactional.id.expiration.ms":  retention,
		"log.roll.ms":                     retention / 4,
		"log.cleaner.delete.retention.ms": retention / 4,

		"transaction.remove.expired.transaction.cleanup.interval.ms": retention / 6,
	} {
		set = append(set, fmt.Sprintf("%s=%d", name, d.Milliseconds()))
	}
	return set
}

// restart restarts a node on a disk, and returns the bytes that the start has read, by file.
func restart(c *nodetest.Cluster, i int, disk *vfstest.Mem) map[string]int64 {
	old := c.Nodes[i]
	c.Stop(i)
	old.Broker = nil // the test's cleanup refers to the node, which must not count as a leak
	old.Parts = broker.Parts{}
	c.Disks[i] = disk
	c.Start(i)
	if c.T.Failed() {
		c.T.FailNow()
	}
	read := c.Nodes[i].Deps.FS.(*countingFS).sums()
	c.AwaitReady()
	c.AwaitFullISR("events")
	return read
}

// Node 1 never restarts, so that no leak is hidden. Node 2 gets a new disk halfway, and node 3
// restarts after each period.
func TestClusterStopsGrowing(t *testing.T) {
	nodetest.RunAlone(t, func(t *testing.T) {
		c := nodetest.StoppedCluster(t, 3, settings()...)
		c.Prepare = func(n *nodetest.Node) {
			n.Deps.FS = &countingFS{FS: n.Deps.FS, read: map[string]int64{}}
			n.Deps.Logger = slog.New(slog.NewTextHandler(n.Log, &slog.HandlerOptions{Level: slog.LevelError}))
			n.Deps.MirrorPoll = 0
		}
		c.StartAll()
		load := newChurn(c)
		var second, last size
		for p := 1; p <= *periods; p++ {
			for range roundsPerPeriod {
				next := time.After(period / roundsPerPeriod)
				load.round()
				<-next
			}
			last = measure(c)
			for file, n := range restart(c, 2, c.Disks[2]) {
				last.addRead(file, n)
			}
			t.Logf("period %d: %v", p, last.totals)
			if p > 2 {
				t.Log(last.growth(second))
			}
			if p == 2 {
				second = last
			}
			if p == *periods/2 {
				restart(c, 1, vfstest.NewMem(0))
			}
		}
		for _, name := range slices.Sorted(maps.Keys(last.totals)) {
			if before := second.totals[name]; before == 0 || float64(last.totals[name]) > growthMax*float64(before) {
				t.Errorf("%s: %d after two periods, %d at the end", name, before, last.totals[name])
			}
		}
	})
}
