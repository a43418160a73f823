//go:build integration

package nodes

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// The receipt waits over an hour for the packs of the backup.
func TestCompleteErasureLeavesNoCopyInTheBucket(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := erasingCluster(t, "bucket=file:///unused", "backup.enable=true")
		n, client := c.Nodes[0], c.Client()
		plantAndFill(t, c, "indexed", "chronik.search=true")
		plantAndFill(t, c, "tiered", "remote.storage.enable=true", "segment.bytes=1048576", "local.retention.ms=1000")
		createWith(t, client, "tabled", 3, "chronik.table=iceberg", "chronik.table.interval.ms=1000")
		createWith(t, client, "expired", 3, "chronik.table=iceberg", "chronik.table.interval.ms=1000", "chronik.backup=false")
		tables := []string{"tabled", "expired"}
		for _, topic := range tables {
			plant(t, c, topic)
			testkit.Eventually(t, "the table has the rows", func() bool { return nodetest.TableRows(t.Context(), n, topic) == 30 })
		}
		var end kadm.Offsets
		end.AddOffset("expired", 0, 30, -1)
		if _, err := kadm.NewClient(client).DeleteRecords(t.Context(), end); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // for the index and the uploads
		eraseEverywhere(t, c, "expired 15 15 only in the table; indexed 16 1 aborted; tabled 15; tiered 16 1 aborted",
			"search", "bucket topics zstd", "bucket packs zstd", "table rows", "table manifest")
		for _, topic := range tables {
			if rows := nodetest.TableRows(t.Context(), n, topic); rows != 15 {
				t.Errorf("the table of %s has %d rows, want the 15 others", topic, rows)
			}
		}
	})
}
