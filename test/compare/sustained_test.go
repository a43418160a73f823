//go:build integration && linux

package compare

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"
)

var (
	cgroupParent  = flag.String("cgroup", "", "a memory cgroup's directory, below which TestSustained confines each broker")
	sustainedTime = flag.Duration("sustained-round", 6*time.Second, "how long producers send in TestSustained")
)

// sustainedMemory is what a broker and its page cache may take from then on. A round stores more,
// as a server does that has run for a while.
const sustainedMemory = 1 << 30

// TestSustained measures throughput while each new page of the page cache evicts another.
func TestSustained(t *testing.T) {
	row := selected(t, []shape{{16, 100}}, shape.String)[0]
	if *cgroupParent == "" {
		t.Skip("needs -cgroup DIR")
	}
	brokers := startLineup(t, 1)
	brokers.warmUpWide(t)
	kafka, builds := brokers.entrants(t)
	connections := connectionCounts[0]
	for _, e := range append([]*entrant{kafka}, builds...) {
		load := e.newWideLoad(row, nil)
		e.confine()
		e.run = func() result { return load.run(connections, *sustainedTime) }
		for e.stored() < sustainedMemory {
			load.run(connections, *wideTime)
		}
	}
	for b, c := range alternate(throughput, kafka, asItComes, builds) {
		fmt.Printf("\n%s\n\nMedians of %d rounds of %v:\n\n%s\n",
			brokers.binaries[b], *rounds, *sustainedTime, partitionsTable([]cell{{row, connections, c}}))
	}
}

// confine moves the broker into a new cgroup until the test ends. The memory that it has used so
// far stays outside, so that both products have about the same page cache.
func (s *side) confine() {
	dir, err := os.MkdirTemp(*cgroupParent, "chronik-test-")
	s.must(err)
	s.t.Cleanup(func() {
		s.brokers[0].Kill()
		s.must(os.Remove(dir))
	})
	limit := filepath.Join(dir, "memory.high")
	if _, err := os.Stat(limit); err != nil {
		limit = filepath.Join(dir, "memory.limit_in_bytes") // cgroups v1
	}
	s.must(os.WriteFile(limit, []byte(strconv.Itoa(sustainedMemory)), 0))
	s.must(os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(s.brokers[0].Pid())), 0))
}
