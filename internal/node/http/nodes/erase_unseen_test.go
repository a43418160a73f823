package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// These tests are about copies of the customer's records that the search cannot find.

const (
	unseenMail  = "ada-at-example"
	unseenValue = `{"customer":"c42","mail":"` + unseenMail + `"}`
	unseenField = `{"fields": ["customer=c42"]}`
)

func newUnseenCluster(t *testing.T) (*nodetest.Cluster, *kgo.Client) {
	c := nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t))
	client := c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(10*time.Millisecond))
	createWith(t, client, "signups", 3)
	produceEach(t, client, "signups", `s={"customer":"c42"}`)
	return c, client
}

func filesWithMail(t *testing.T, c *nodetest.Cluster) (names []string) {
	for i, disk := range c.Disks {
		files, err := vfstest.ReadFiles(disk, "/")
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range files.Holding(unseenMail) {
			names = append(names, fmt.Sprintf("node %d: %s", i+1, name))
		}
	}
	return names
}

// eraseUnseen erases, and searches the disks as soon as the receipt is complete.
func eraseUnseen(t *testing.T, c *nodetest.Cluster, request string) (notes string) {
	t.Helper()
	postErasure(t, c.Nodes[0], "", request)
	return awaitUnseen(t, c, request)
}

func awaitUnseen(t *testing.T, c *nodetest.Cluster, request string) (notes string) {
	t.Helper()
	n := c.Nodes[0]
	for deadline := time.Now().Add(3 * time.Minute); !n.Image().Erasure(1).Complete(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%s: the receipt is %+v", request, n.Image().Erasure(1))
		}
	}
	if files := filesWithMail(t, c); len(files) > 0 {
		t.Errorf("%s: the receipt is complete, but the address is in %q", request, files)
	}
	return strings.Join(n.Image().Erasure(1).Notes, "\n")
}

func TestErasureWithoutMatchRemovesDeletedRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t))
		client := c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
		createWith(t, client, "orders", 1)
		produceEach(t, client, "orders", "a="+unseenValue, "b={}")
		var first kadm.Offsets
		first.AddOffset("orders", 0, 1, -1)
		if deleted, err := kadm.NewClient(client).DeleteRecords(t.Context(), first); err != nil || deleted.Error() != nil {
			t.Fatal(err, deleted.Error())
		}
		eraseUnseen(t, c, unseenField)
	})
}

func TestErasureRemovesDeletedRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, client := newUnseenCluster(t)
		createWith(t, client, "orders", 3, "chronik.search=true")
		createWith(t, client, "split", 3)
		large := strings.Repeat("x", 600<<10) // a smaller log gets no index
		produceEach(t, client, "orders", "a="+unseenValue, "b=b"+large, "c=c"+large)
		nodetest.MustProduce(t, client, &kgo.Record{Topic: "split"}, &kgo.Record{Topic: "split"})
		testkit.Eventually(t, "an index", func() bool { return strings.Contains(fmt.Sprint(filesWithMail(t, c)), "/search/") })
		var first kadm.Offsets
		first.AddOffset("orders", 0, 1, -1)
		first.AddOffset("split", 0, 1, -1)
		if deleted, err := kadm.NewClient(client).DeleteRecords(t.Context(), first); err != nil || deleted.Error() != nil {
			t.Fatal(err, deleted.Error())
		}
		notes := eraseUnseen(t, c, unseenField)
		if !strings.Contains(notes, "topic split has deleted records") || strings.Contains(notes, "topic orders") {
			t.Errorf("the notes are: %s", notes)
		}
		if left := nodetest.ConsumeSet(t, c.Client(kgo.ConsumeTopics("orders")), 2); left["b"+large]*left["c"+large] != 1 {
			t.Error("the other records have changed")
		}
	})
}

// Only the leader has compacted the key's first value away.
func TestErasureWaitsForFollowersToCompact(t *testing.T) {
	t.Parallel()
	for successor, request := range map[string]string{"a={}": unseenField, "a": `{"records": ["orders/0@1"]}`} {
		nodetest.Sub(t, successor, func(t *testing.T) {
			c, client := newUnseenCluster(t)
			createWith(t, client, "orders", 3, "cleanup.policy=compact")
			produceEach(t, client, "orders", "a="+unseenValue, successor, "b={}")
			compactLeader(t, c, "orders", 2)
			eraseUnseen(t, c, request)
			c.Nodes[0].WantJSON(t, "GET /v1/topics/orders/latest?key=b", `200 "offset": 2`)
		})
	}
}

// A standby may have older values even if the partition has no follower.
func TestErasureNotesCompactionOfOnlyReplica(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t))
		client := c.Client()
		createWith(t, client, "orders", 1, "cleanup.policy=compact")
		produceEach(t, client, "orders", "a="+unseenValue, "a", "b={}")
		compactLeader(t, c, "orders", 2)
		const request = `{"records": ["orders/0@1"]}`
		postErasure(t, c.Nodes[0], "", request)
		if state := fmt.Sprint(c.Nodes[0].Image().Erasure(1).State); !strings.Contains(state, "compacted ") {
			t.Errorf("the receipt's state is %s", state)
		}
		awaitUnseen(t, c, request)
	})
}

// formerlyCompacted returns a cluster in which only the leader of orders has compacted the
// customer's value away, and the policy no longer lets the followers do so.
func formerlyCompacted(t *testing.T, before func(*nodetest.Cluster)) *nodetest.Cluster {
	c, client := newUnseenCluster(t)
	createWith(t, client, "orders", 3, "cleanup.policy=compact")
	produceEach(t, client, "orders", "a="+unseenValue, "a={}", "b=stranger", "b=new")
	compactLeader(t, c, "orders", 4)
	produceEach(t, client, "orders", "b=newer")
	before(c)
	policy := []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("delete")}}
	if _, err := kadm.NewClient(client).AlterTopicConfigs(t.Context(), policy, "orders"); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second)
	return c
}

// followerOfOrders returns the index of a follower that is not the first node.
func followerOfOrders(c *nodetest.Cluster) int {
	if c.Nodes[0].Image().Topic("orders").Partitions.At(0).Leader == 2 {
		return 2
	}
	return 1
}

func TestErasureSearchesFollowersOfFormerlyCompactedTopic(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := formerlyCompacted(t, func(*nodetest.Cluster) {})
		if notes := eraseUnseen(t, c, unseenField); strings.Contains(notes, "not searched") {
			t.Errorf("the notes are: %s", notes)
		}
		files, err := vfstest.ReadFiles(c.Disks[followerOfOrders(c)], "/data/partitions")
		if err != nil || len(files.Holding("stranger")) == 0 {
			t.Errorf("a follower has lost a value that does not match: %v", err)
		}
		if left := nodetest.ConsumeSet(t, c.Client(kgo.ConsumeTopics("orders")), 3); left["{}"]*left["new"] != 1 {
			t.Errorf("consumers get %v", left)
		}
	})
}

func TestErasureNamesFollowerThatItCouldNotSearch(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := formerlyCompacted(t, func(*nodetest.Cluster) {})
		away := followerOfOrders(c)
		c.Stop(away)
		postErasure(t, c.Nodes[0], "", unseenField)
		want := fmt.Sprintf("not searched: the older values of orders/0 on node %d", away+1)
		if notes := strings.Join(c.Nodes[0].Image().Erasure(1).Notes, "\n"); !strings.Contains(notes, want) {
			t.Errorf("the notes are: %s", notes)
		}
	})
}

// The search has relied on a compaction that will no longer happen.
func TestErasureNotesPolicyThatChangesAfterSearch(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		var away int
		c := formerlyCompacted(t, func(c *nodetest.Cluster) {
			away = followerOfOrders(c)
			c.Stop(away)
			postErasure(t, c.Nodes[0], "", unseenField)
		})
		c.Start(away)
		time.Sleep(3 * time.Minute)
		e := c.Nodes[0].Image().Erasure(1)
		want := fmt.Sprintf("not searched: the older values of orders on node %d", away+1)
		if !e.Complete() || !strings.Contains(strings.Join(e.Notes, "\n"), want) {
			t.Errorf("the receipt is %+v", e)
		}
	})
}

func compactLeader(t *testing.T, c *nodetest.Cluster, name string, below kafka.Offset) {
	topic := c.Nodes[0].Image().Topic(name)
	disk := c.Nodes[topic.Partitions.At(0).Leader-1].Store.Partition(topic.TopicPartition(0))
	disk.CompactBelow(below)
	l, _ := disk.Log()
	for deadline := time.Now().Add(time.Minute); l.FirstDirty() < below; time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			t.Fatal("the leader does not compact")
		}
	}
}

// The follower has the key's value, and lacks the tombstone. Other erasures do not wait for it.
func TestErasureKeepsTombstoneForLaggingFollower(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, client := newUnseenCluster(t)
		createWith(t, client, "orders", 3, "cleanup.policy=compact")
		produceEach(t, client, "orders", "a="+unseenValue)
		away := followerOfOrders(c)
		c.Stop(away)
		produceEach(t, client, "orders", "a", "b={}")
		compactLeader(t, c, "orders", 2)
		const request = `{"records": ["orders/0@1"]}`
		postErasure(t, c.Nodes[0], "", request)
		produceEach(t, client, "orders", "c={}", "d={}")
		postErasure(t, c.Nodes[0], "", `{"records": ["orders/0@3"]}`)
		time.Sleep(30 * time.Second)
		img := c.Nodes[0].Image()
		id := img.Topic("orders").TopicPartition(0)
		if why := c.Nodes[0].Store.Partition(id).Unerased(img.Erasure(2).Offsets(id)); why != "" {
			t.Errorf("the second erasure waits: %s", why)
		}
		c.Start(away)
		awaitUnseen(t, c, request)
	})
}
