package nodes

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/publish"
	"chronik/internal/remote/tier"
	"chronik/internal/testing/nodetest"
)

func newAudited(t *testing.T) *losing {
	c := newLosing(t)
	c.must(alterCluster(t.Context(), kadm.NewClient(c.client), metadata.BackupKey, "true"))
	time.Sleep(15 * time.Second)
	c.wantState(publish.Protected, "")
	return c
}

func (c *losing) wantState(state publish.State, why string) {
	c.T.Helper()
	if got := c.Nodes[0].Publisher.Protection(c.T.Context())[0]; got.State != state || !strings.Contains(got.Why, why) {
		c.T.Errorf("%+v, want %s with %q", got, state, why)
	}
}

// keyAt returns the key of the segment object that begins at an offset.
func (c *losing) keyAt(start kafka.Offset) string {
	for o, err := range c.bucket.List(c.T.Context(), "", "") {
		c.must(err)
		if strings.Contains(o.Key, fmt.Sprintf("/%020d-", start)) && strings.HasSuffix(o.Key, ".segment") {
			return o.Key
		}
	}
	c.T.Fatalf("no object begins at offset %d", start)
	return ""
}

func TestStatusFindsLostTieredObject(t *testing.T) {
	for name, mend := range map[string]func(c *losing, key string, content []byte){
		"put back": func(c *losing, key string, content []byte) {
			c.must(c.bucket.Create(c.T.Context(), key, bytes.NewReader(content), int64(len(content))))
		},
		"uploaded again": func(c *losing, _ string, _ []byte) {
			c.must(c.Nodes[0].Uploads.FlushTopic(c.T.Context(), c.Nodes[0].Image().Topic("orders")))
		},
		"deleted": func(c *losing, _ string, _ []byte) {
			_, err := kadm.NewClient(c.client).DeleteRecords(c.T.Context(), kadm.Offsets{"orders": {0: {At: 450}}})
			c.must(err)
		},
	} {
		for _, start := range []kafka.Offset{0, 300} {
			nodetest.Sub(t, fmt.Sprint(name, " at ", start), func(t *testing.T) {
				c := newAudited(t)
				key := c.keyAt(start)
				content, err := bucket.ReadAll(t.Context(), c.bucket, key, 1<<30)
				c.must(err)
				c.lose(start)
				c.wantState(publish.Behind, key)
				mend(c, key, content)
				time.Sleep(10 * time.Second)
				c.wantState(publish.Protected, "")
			})
		}
	}
}

// No audit reads the content, and the node that verifies need not lead the partition.
func TestStatusKnowsWhatVerifyHasFound(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAudited(t)
		key := c.keyAt(150)
		content, err := bucket.ReadAll(t.Context(), c.bucket, key, 1<<30)
		c.must(err)
		damaged := bytes.Clone(content)
		damaged[len(damaged)/2] ^= 1
		c.must(c.bucket.Replace(t.Context(), key, damaged))
		time.Sleep(time.Second)
		c.wantState(publish.Protected, "")
		follower := c.Nodes[int(c.Nodes[0].Image().Topic("orders").Partitions.At(0).Leader)%3]
		_, err = follower.Uploads.Verify(t.Context(), tier.VerifyOptions{Read: true, Enough: time.Hour})
		c.must(err)
		c.wantState(publish.Behind, key)
		time.Sleep(time.Second)
		c.must(c.bucket.Replace(t.Context(), key, content))
		c.wantState(publish.Protected, "")
	})
}

// Retention deletes objects while the status is asked, and a store that does not answer proves
// nothing.
func TestStatusTakesNoDeletionForALoss(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAudited(t)
		c.must(alterCluster(t.Context(), kadm.NewClient(c.client), metadata.KeepKey, "0"))
		c.alter("retention.ms", "20000")
		first := c.keyAt(0)
		for range 60 {
			nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "orders", Value: []byte("more")})
			c.flush()
			time.Sleep(3 * time.Second)
			c.wantState(publish.Protected, "")
		}
		if _, err := c.bucket.Mem.Stat(t.Context(), first); err == nil {
			t.Error("retention has deleted no object")
		}
		c.bucket.deniesStat.Store(true)
		c.wantState(publish.Protected, "")
	})
}

func TestAuditAsksForFewObjects(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newAudited(t)
		for range 40 {
			nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "orders", Value: []byte("more")})
			c.flush()
		}
		c.bucket.stats.Store(0)
		c.wantState(publish.Protected, "")
		if n := c.bucket.stats.Load(); n != 1 {
			t.Errorf("%d requests for single objects", n)
		}
	})
}
