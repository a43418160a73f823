package nodes

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A second region that has followed the topic of another registry gets schemas after a takeover.
func TestSchemasTakeoverWithStandby(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		regions := newRegions(t, nodetest.WithRegistry)
		keys := map[string]*string{"cleanup.policy": new("compact")}
		if _, err := regions.admA.CreateTopic(regions.ctx, 1, 1, keys, metadata.SchemasTopic); err != nil {
			t.Fatal(err)
		}
		regions.follow()
		testkit.Eventually(t, "the standby has the topic", func() bool { return regions.b.Image().Topic(metadata.SchemasTopic) != nil })
		change := []kadm.AlterConfig{{Name: metadata.SchemasKey, Value: new("true")}}
		if _, err := regions.admA.AlterTopicConfigs(regions.ctx, change, metadata.SchemasTopic); err != nil {
			t.Fatal(err)
		}
		nodetest.RegistryOf(t, regions.a).Register("s", 1)
		testkit.Eventually(t, "the standby has the schema", func() bool {
			_, got := nodetest.RegistryOf(t, regions.b).Send("GET", "/schemas/ids/1", "")
			return strings.Contains(got, "f1_")
		})
	})
}

// savedSchemas waits until the bucket has a copy with a text.
func savedSchemas(t *testing.T, n *nodetest.Node, text string) {
	testkit.Eventually(t, "the bucket has "+text, func() bool {
		archive := n.Backups.Schemas()
		name, _ := archive.Newest(t.Context())
		records, _ := archive.Load(t.Context(), name)
		return slices.ContainsFunc(records, func(r coordinator.Record) bool { return strings.Contains(string(r.Value), text) })
	})
}

// A second region has the schemas, and after its promotion gives no ID that the first one gives.
func TestSchemasPromotion(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		regions := newRegions(t, nodetest.WithRegistry)
		a, b := nodetest.RegistryOf(t, regions.a), nodetest.RegistryOf(t, regions.b)
		a.Register("kept", 1)
		a.Register("gone", 2)
		regions.follow()
		has := func(want string) {
			testkit.Eventually(t, "the standby has "+want, func() bool {
				_, got := b.Send("GET", "/subjects?deleted=true", "")
				return got == want
			})
		}
		has(`["gone","kept"]`)
		a.Purge("gone")
		has(`["kept"]`)
		b.Want("POST", "/subjects/kept/versions", nodetest.Numbered(1), `{"id":1}`)
		b.Want("POST", "/subjects/kept/versions", nodetest.Numbered(3), "chronik region promote")
		regions.promote()
		if late, first := a.Register("kept", 4), b.Register("kept", 5); late != 3 || first < 1_000_003 {
			t.Errorf("the old cluster gave the ID %d, the new one %d", late, first)
		}
		b.WantID(1, 1)
		savedSchemas(t, regions.b, "f5_")
	})
}

// Each restore brings the schemas back, and skips the IDs that the bucket may lack.
func TestSchemasRestore(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		set := []string{nodetest.WithRegistry, "bucket=file://" + nodetest.Dir(t), "backup.interval.ms=1000"}
		directory, ids := "", []int{}
		for round := range 3 {
			n := nodetest.Start(t, set...)
			stop := sync.OnceFunc(func() { n.Stop(t) })
			defer stop()
			if round == 0 {
				directory = n.Image().ClusterID()
			} else if err := alterCluster(t.Context(), kadm.NewClient(n.Client(t)), metadata.BucketDirectoryKey, directory); err != nil {
				t.Fatal(err)
			}
			r := nodetest.RegistryOf(t, n)
			for meaning, id := range ids {
				r.WantID(id, meaning)
			}
			if ids = append(ids, r.Register("s", round)); ids[round] != round*1_000_001+1 {
				t.Fatalf("IDs %v", ids)
			}
			savedSchemas(t, n, fmt.Sprintf("f%d_", round))
			testkit.Eventually(t, "a backup", func() bool { return n.Backups.Saved() > 0 })
			stop()
		}
	})
}
