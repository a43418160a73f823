package broker_test

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

const secret = "alice-at-example"

// erasing is a cluster of three nodes with the topic orders, which has one partition.
type erasing struct {
	*nodetest.Cluster
	t        *testing.T
	id       kafka.TopicPartition
	producer *kgo.Client
	secrets  []erased.Range
	last     metadata.ErasureID
}

func newErasing(t *testing.T, config map[string]*string, set ...string) *erasing {
	c := &erasing{Cluster: nodetest.NewCluster(t, 3, set...), t: t}
	if _, err := kadm.NewClient(c.Client()).CreateTopic(t.Context(), 1, 3, config, "orders"); err != nil {
		t.Fatal(err)
	}
	c.AwaitFullISR("orders")
	c.id = c.image().Topic("orders").TopicPartition(0)
	c.producer = c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(10*time.Millisecond))
	return c
}

func (c *erasing) up() *nodetest.Node {
	return c.Nodes[slices.IndexFunc(c.Nodes, func(n *nodetest.Node) bool { return n != nil })]
}

func (c *erasing) image() *metadata.Image { return c.up().Controller.Image() }

// follower returns the index of a node that does not lead the partition.
func (c *erasing) follower() int { return int(c.image().Partition(c.id).Leader) % 3 }

// faultyFollower restarts a follower on a disk that takes faults.
func (c *erasing) faultyFollower() (id int32, faults *vfstest.Fault) {
	i := c.follower()
	faults = vfstest.NewFault(c.Disks[i], c.up().Deps.Clock)
	c.Stop(i)
	c.Prepare = func(n *nodetest.Node) { n.Deps.FS = faults }
	c.Start(i)
	c.AwaitFullISR("orders")
	return int32(i + 1), faults
}

// write produces one batch, whose keys are its values, and notes the offsets of the secret.
func (c *erasing) write(values ...string) {
	var records []*kgo.Record
	for _, v := range values {
		records = append(records, &kgo.Record{Topic: "orders", Key: []byte(v[:min(len(v), 20)]), Value: []byte(v)})
	}
	nodetest.MustProduce(c.t, c.producer, records...)
	for _, r := range records {
		if o := kafka.Offset(r.Offset); strings.Contains(string(r.Value), secret) {
			c.secrets = append(c.secrets, erased.Range{From: o, End: o + 1, Epoch: c.image().Partition(c.id).LeaderEpoch})
		}
	}
}

func (c *erasing) erase() {
	c.last++
	part := metadata.ErasedPartition{Partition: c.id, Offsets: erased.ListOf(c.secrets...).Pack()}
	erase := &metadata.Erase{Request: [16]byte{byte(c.last)}, Partitions: []metadata.ErasedPartition{part}}
	if err := c.up().Controller.ChangeErasures(c.t.Context(), metadata.ChangeErasures{Erase: erase}, false); err != nil {
		c.t.Fatal(err)
	}
}

// await waits until the place "replicas" waits for a text, or the receipt is complete for "".
func (c *erasing) await(text string) {
	c.t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); ; time.Sleep(200 * time.Millisecond) {
		e := c.image().Erasure(c.last)
		switch {
		case text == "" && e.Complete(), text != "" && strings.Contains(e.Places[0].Waiting, text):
			return
		case e.Complete(), time.Now().After(deadline):
			c.t.Fatalf("want %q, but the receipt is %+v", text, e)
		}
	}
}

func (c *erasing) holding() (names []string) {
	for i, disk := range c.Disks {
		files, err := vfstest.ReadFiles(disk, "/")
		if err != nil {
			c.t.Fatal(err)
		}
		for _, name := range files.Holding(secret) {
			names = append(names, fmt.Sprintf("node %d: %s", i+1, name))
		}
	}
	return names
}

func (c *erasing) wantErased() {
	c.t.Helper()
	if c.await(""); len(c.holding()) > 0 {
		c.t.Errorf("the receipt is complete, but the secret is in %q", c.holding())
	}
}

// compare has the leader compare the replicas, and returns what it has found.
func (c *erasing) compare() (found string) {
	leader, request := c.Nodes[c.image().Partition(c.id).Leader-1], time.Now().String()
	leader.Store.ScrubNow(request, nil)
	testkit.Eventually(c.t, "the audit", func() bool { return leader.Store.ScrubState().Request == request })
	a := leader.Partition(c.t, "orders").Audit()
	if len(a.Compared) != 2 {
		c.t.Errorf("the audit is %+v", a)
	}
	for _, r := range a.Compared {
		found += r.Difference + r.Unchecked
	}
	return found + a.Missing
}

func TestErasureWaitsForEveryCopy(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, map[string]*string{"chronik.search": new("true")})
		c.write("first", `{"mail":"`+secret+`"}`, "second")
		c.write(secret)
		c.write(strings.Repeat("x", 600<<10)) // a smaller log gets no index
		c.write(strings.Repeat("y", 600<<10))
		c.write(secret)
		testkit.Eventually(t, "an index", func() bool { return strings.Contains(fmt.Sprint(c.holding()), "/search/") })
		late := c.follower()
		kept, err := c.Nodes[late].Store.Partition(c.id).Keep(0)
		if err != nil {
			t.Fatal(err)
		}
		c.Stop(late)
		c.erase()
		c.await(fmt.Sprintf("node %d is down", late+1))
		time.Sleep(time.Minute)
		c.Start(late)
		c.await(kept.Path)
		if err := c.Disks[late].Remove(kept.Path); err != nil {
			t.Fatal(err)
		}
		c.wantErased()
		c.write("last")
		seen := nodetest.ConsumeSet(t, c.Client(kgo.ConsumeTopics("orders")), 5)
		if time.Sleep(time.Minute); len(seen) != 5 || seen["first"]+seen["second"]+seen["last"] != 3 || len(c.holding()) > 0 {
			t.Errorf("%d values are left; the secret is in %q", len(seen), c.holding())
		}
	})
}

func TestErasureWaitsForAFormerReplica(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, nil)
		former, faults := c.faultyFollower()
		c.write(secret)
		if err := c.Nodes[former-1].Store.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		end := faults.Add(vfstest.Rule{Op: vfstest.OpRemove, Path: c.id.String(), Hang: true})
		defer end()
		move := kadm.AlterPartitionAssignmentsReq{"orders": {0: {former%3 + 1}}}
		if _, err := kadm.NewClient(c.Client()).AlterPartitionAssignments(t.Context(), move); err != nil {
			t.Fatal(err)
		}
		c.erase()
		c.await("former replica")
		end()
		c.wantErased()
	})
}

// The replica has no copy, but one may be on its way.
func TestErasureWaitsForAReplicaThatIsBehind(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, nil)
		_, faults := c.faultyFollower()
		end := faults.Add(vfstest.Rule{Op: vfstest.OpCreate, Path: c.id.String(), Err: syscall.EMFILE})
		c.write(secret)
		c.erase()
		c.await("not in sync")
		end()
		c.wantErased()
	})
}

// A repair may take the erased record from another replica, wherever the damage is.
func TestErasureWaitsForADamagedReplica(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, nil)
		c.write("first")
		for _, n := range c.Nodes {
			if _, err := n.Store.Partition(c.id).Seal(); err != nil {
				t.Fatal(err)
			}
		}
		c.write(secret)
		id := c.image().Partition(c.id).Leader
		move := kadm.AlterPartitionAssignmentsReq{"orders": {0: {int32(id)}}}
		if _, err := kadm.NewClient(c.Client()).AlterPartitionAssignments(t.Context(), move); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if err := c.Nodes[id-1].Store.Partition(c.id).MarkDamaged(0, 1, "a test"); err != nil {
			t.Fatal(err)
		}
		c.erase()
		c.await("the replica is damaged")
	})
}

// Nothing can repair the only replica, so the receipt names a step that lets it complete.
func TestErasureSaysHowToGetPastLastingDamage(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := &erasing{Cluster: nodetest.NewCluster(t, 1), t: t}
		c.producer = c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
		admin := kadm.NewClient(c.producer)
		nodetest.CreateTopic(t, admin, "orders", 1)
		c.id = c.image().Topic("orders").TopicPartition(0)
		c.write("first")
		c.write(secret)
		c.write("last")
		if err := c.up().Store.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		name := path.Join("/data/partitions", c.id.String(), fmt.Sprintf("%020d.log", 0))
		if err := c.Disks[0].Corrupt(name, 70, 1); err != nil { // in the first record
			t.Fatal(err)
		}
		c.erase()
		c.await("chronik topic empty orders/0 --until 1" + metadata.NeedsOperator)
		if _, err := admin.DeleteRecords(t.Context(), kadm.Offsets{"orders": {0: {Topic: "orders", At: 1}}}); err != nil {
			t.Fatal(err)
		}
		c.wantErased()
		if left := nodetest.ConsumeSet(t, c.Client(kgo.ConsumeTopics("orders")), 1); left["last"] != 1 {
			t.Errorf("consumers get %v", left)
		}
	})
}

func TestErasureIsNotHeldUpByAnother(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, nil)
		_, faults := c.faultyFollower()
		c.write(secret)
		c.erase()
		c.await("")
		faults.Add(vfstest.Rule{Op: vfstest.OpCreate, Path: ".cleaned", Err: syscall.ENOSPC})
		first := c.secrets
		c.write(secret)
		c.erase()
		c.await("no room")
		c.secrets = first
		c.erase()
		c.await("")
	})
}

// The replica that cannot erase is neither wrong, nor does it outvote the others.
func TestErasureWaitsForRoomAndIsNoDifference(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, nil)
		c.write("first", secret, "second")
		c.write(secret)
		_, faults := c.faultyFollower()
		end := faults.Add(vfstest.Rule{Op: vfstest.OpCreate, Path: ".cleaned", Err: syscall.ENOSPC})
		c.erase()
		c.await("no room for a copy of the segment")
		if found := c.compare(); found != "" {
			t.Errorf("while one replica has the records: %s", found)
		}
		end()
		c.wantErased()
		if found := c.compare(); found != "" {
			t.Errorf("afterwards: %s", found)
		}
	})
}

func TestDamageBesideAnErasedRecordIsRepaired(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newErasing(t, nil)
		c.write(secret, "neighbour")
		c.erase()
		c.wantErased()
		victim := c.follower()
		name := path.Join("/data/partitions", c.id.String(), fmt.Sprintf("%020d.log", 0))
		position := func() int {
			files, _ := vfstest.ReadFiles(c.Disks[victim], path.Dir(name))
			return strings.Count(string(files[name]), "neighbour")*1000 + strings.Index(string(files[name]), "neighbour")
		}
		before := position()
		if err := c.Disks[victim].Corrupt(name, int64(before%1000), 1); err != nil || position() == before {
			t.Fatal(err)
		}
		c.Nodes[victim].Store.ScrubNow("now", nil)
		testkit.Eventually(t, "the repair", func() bool { return position() == before })
		if len(c.holding()) > 0 {
			t.Errorf("the secret is back in %q", c.holding())
		}
	})
}

// Only the leader has compacted, so a search cannot find the key's first value.
func TestErasureRemovesValuesThatOnlyFollowersHave(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		config := map[string]*string{"cleanup.policy": new("compact"), "min.compaction.lag.ms": new("0"), "min.cleanable.dirty.ratio": new("0.99")}
		c := newErasing(t, config)
		c.write(secret)
		c.secrets = nil
		c.write(secret)
		disk := c.Nodes[c.image().Partition(c.id).Leader-1].Store.Partition(c.id)
		disk.CompactBelow(2)
		l, _ := disk.Log()
		for deadline := time.Now().Add(time.Minute); l.FirstDirty() < 2; time.Sleep(time.Second) {
			if time.Now().After(deadline) {
				t.Fatal("the leader does not compact")
			}
		}
		nodetest.MustProduce(t, c.producer, &kgo.Record{Topic: "orders", Key: []byte(secret)})
		c.erase()
		c.await("")
		for i, disk := range c.Disks {
			files, err := vfstest.ReadFiles(disk, path.Join("/data/partitions", c.id.String()))
			if n := strings.Count(fmt.Sprintf("%s", files), secret); err != nil || n != 1 {
				t.Errorf("node %d has the secret %d times, not only in the tombstone: %v", i+1, n, err)
			}
		}
	})
}

func TestErasedOffsetsEndWithTheirRecords(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := &erasing{Cluster: nodetest.NewCluster(t, 1), t: t}
		c.producer = c.Client()
		nodetest.CreateTopic(t, kadm.NewClient(c.producer), "orders", 1)
		c.id = c.image().Topic("orders").TopicPartition(0)
		c.write(secret, "other", secret)
		c.erase()
		c.wantErased()
		if _, err := kadm.NewClient(c.producer).DeleteRecords(t.Context(), kadm.Offsets{"orders": {0: {Topic: "orders", At: 1}}}); err != nil {
			t.Fatal(err)
		}
		c.producer.Close()
		if time.Sleep(61 * time.Minute); !c.image().Erased(c.id).Equal(erased.ListOf(c.secrets[1])) {
			t.Errorf("the list is %+v", slices.Collect(c.image().Erased(c.id).All()))
		}
	})
}
