//go:build integration

package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A node starts without its disk mounted, logs that, and is filled from the others. With the disk
// mounted again it continues with the old data. No record is lost, and all replicas are equal in
// the end.
func TestDiskThatWasNotMounted(t *testing.T) {
	t.Parallel()
	c := started(t)
	const partitions, each = 6, 200
	create(t, c, partitions, "events")
	producer := client(t, c.Bootstrap(), kgo.RequiredAcks(kgo.AllISRAcks()))
	produce(t, producer, "events", partitions, each)
	inSync(t, c, "events")

	m := c.Member(3)
	disk, other := m.Dir+"-disk", m.Dir+"-other"
	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	move := func(from, to string) {
		t.Helper()
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	move(m.Dir, disk)
	if err := os.Mkdir(m.Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	config, err := os.ReadFile(filepath.Join(disk, "node.toml"))
	if err == nil {
		err = os.WriteFile(filepath.Join(m.Dir, "node.toml"), config, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	m.Start()
	inSync(t, c, "events")
	if !strings.Contains(m.Log(), "was a member with another data directory") {
		t.Errorf("the missing data directory was not logged:\n%s", m.Log())
	}
	produce(t, producer, "events", partitions, each)

	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	move(m.Dir, other)
	move(disk, m.Dir)
	m.Start()
	inSync(t, c, "events")
	produce(t, producer, "events", partitions, each)
	stopAndCompare(t, c, map[string]int{"events": 3 * each})
}
