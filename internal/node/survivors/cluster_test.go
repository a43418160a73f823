package survivors_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/node/broker"
	"chronik/internal/node/survivors"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }

// cluster is a nodetest.Cluster whose nodes can lose power. Its methods take the IDs of nodes.
type cluster struct {
	*nodetest.Cluster
	settings []string
	adjust   func(*nodetest.Node) // called before each start and each command; may be nil
}

func stoppedCluster(t *testing.T, nodes int, set ...string) *cluster {
	set = append(set, "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "metadata.wal.file.bytes=1048576")
	c := &cluster{Cluster: nodetest.StoppedCluster(t, nodes, set...), settings: set}
	c.Prepare = func(n *nodetest.Node) {
		n.Deps.Bucket = mortalBucket{c.Bucket, c.Disks[n.ID-1].Died()}
		if c.adjust != nil {
			c.adjust(n)
		}
	}
	return c
}

// newCluster starts a cluster whose topic orders has 10 records on nodes 1 to 3.
func newCluster(t *testing.T, nodes int, set ...string) *cluster {
	c := stoppedCluster(t, nodes, set...)
	c.begin()
	return c
}

func (c *cluster) begin() {
	c.StartAll()
	c.create("orders", []int32{1, 2, 3})
	c.produce(1, "orders", 0, 10)
}

// mortalBucket ends the writes of a process together with those to its disk.
type mortalBucket struct {
	bucket.Bucket
	died <-chan struct{}
}

func (b mortalBucket) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	select {
	case <-b.died:
		return errors.New("the process has died")
	default:
		return b.Bucket.Create(ctx, key, content, size)
	}
}

func (c *cluster) must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

func (c *cluster) ctx() context.Context       { return testkit.Context(c.T, 2*time.Minute) }
func (c *cluster) node(id int) *nodetest.Node { return c.Nodes[id-1] }

// process returns a node that is not started.
func (c *cluster) process(id int) *nodetest.Node {
	n := nodetest.NewNode(c.T, c.Configs[id-1], c.Disks[id-1])
	c.Prepare(n)
	return n
}

func (c *cluster) start(ids ...int) {
	c.T.Helper()
	var starting sync.WaitGroup
	for _, id := range ids {
		starting.Go(func() { c.Start(id - 1) })
	}
	starting.Wait()
	if c.T.Failed() {
		c.T.FailNow()
	}
}

// launch begins a start that may never end. stop ends the process.
func (c *cluster) launch(id int) (n *nodetest.Node, stop func()) {
	n = c.process(id)
	return n, testkit.Run(c.T, func(ctx context.Context) {
		if n.Start(ctx) == nil {
			<-ctx.Done()
			_ = n.Close(ctx) // it is cut short
		}
	})
}

// crash cuts the power of nodes at the same moment.
func (c *cluster) crash(ids ...int) {
	for _, id := range ids {
		c.Disks[id-1] = c.Disks[id-1].PowerLoss(nil)
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	var closing sync.WaitGroup
	for _, id := range ids {
		n := c.node(id)
		c.Nodes[id-1] = nil
		closing.Go(func() { _ = n.Close(ended) }) // fails without a disk
	}
	closing.Wait()
}

// replace starts nodes on empty disks.
func (c *cluster) replace(ids ...int) {
	c.T.Helper()
	for _, id := range ids {
		c.Disks[id-1] = vfstest.NewMem(0)
	}
	c.start(ids...)
}

// joining returns the settings of a node with a new address that joins through a member.
func (c *cluster) joining(through int) []string {
	return append([]string{
		"cluster.join=" + c.Configs[through-1].ClusterAddr(), "cluster.listen=" + nodetest.FreeAddresses(c.T, 1)[0],
	}, c.settings...)
}

// create creates a topic with one partition. settings are KEY=VALUE.
func (c *cluster) create(name string, replicas []int32, settings ...string) {
	c.T.Helper()
	req := nodetest.CreateRequest(name, -1)
	topic := &req.Topics[0]
	topic.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: replicas}}
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value})
	}
	resp, err := req.RequestWith(c.ctx(), c.Client())
	c.must(err)
	if code := resp.Topics[0].ErrorCode; code != 0 {
		c.T.Fatalf("create %s: error %d", name, code)
	}
	time.Sleep(100 * time.Millisecond) // all nodes learn of it
}

func (c *cluster) admin() *kadm.Client { return kadm.NewClient(c.Client()) }

func (c *cluster) produce(id int, topic string, from, to int) {
	c.T.Helper()
	nodetest.Produce(c.T, c.node(id), topic, from, to)
}

// wantRecords checks that a topic has exactly the records up to end, and takes one more.
func (c *cluster) wantRecords(id int, topic string, end int) {
	c.T.Helper()
	c.produce(id, topic, end, end+1)
	nodetest.Consume(c.T, c.node(id), end+1, kgo.ConsumeTopics(topic))
}

// awaitWhole waits until the cluster has three voters, and all partitions have three replicas in
// sync.
func (c *cluster) awaitWhole(id int) {
	c.T.Helper()
	testkit.Eventually(c.T, "the cluster has its voters and replicas again", func() bool {
		img := c.node(id).Image()
		for _, p := range img.Partitions() {
			if len(p.ISR) != 3 || p.Reassignment != nil {
				return false
			}
		}
		return len(img.Voters()) == 3
	})
}

// command runs the command on one node. The operator confirms unless the request says otherwise.
func (c *cluster) command(id int, req survivors.Request) (*survivors.Report, error) {
	if req.Confirm == nil {
		req.Confirm = func(*survivors.Report) error { return nil }
	}
	req.Waiting = func(string) {}
	n := c.process(id)
	return broker.Recover(c.ctx(), n.Config, n.Deps, req)
}

func naming(ids ...int) survivors.Request {
	req := survivors.Request{Survivors: map[kafka.BrokerID]string{}}
	for _, id := range ids {
		req.Survivors[kafka.BrokerID(id)] = ""
	}
	return req
}

// together runs the same command on several nodes, and returns the report of the last.
func (c *cluster) together(req survivors.Request, ids ...int) (*survivors.Report, error) {
	reports := make([]*survivors.Report, len(ids))
	errs := make([]error, len(ids))
	var commands sync.WaitGroup
	for i, id := range ids {
		commands.Go(func() { reports[i], errs[i] = c.command(id, req) })
	}
	commands.Wait()
	return reports[len(ids)-1], errors.Join(errs...)
}

// recover recovers the cluster on stopped nodes.
func (c *cluster) recover(ids ...int) *survivors.Report {
	c.T.Helper()
	report, err := c.together(naming(ids...), ids...)
	c.must(err)
	if report.State != survivors.Recovered {
		c.T.Fatalf("the state is %s", report.State)
	}
	return report
}

func (c *cluster) wantRefused(id int, req survivors.Request, reason string) {
	c.T.Helper()
	_, err := c.command(id, req)
	wantError(c.T, err, reason)
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("error %v, want %q", err, text)
	}
}

// wantListed checks what a report says about the first partition of a topic.
func wantListed(t *testing.T, r *survivors.Report, topic, want string) survivors.Partition {
	t.Helper()
	i := slices.IndexFunc(r.Partitions, func(p survivors.Partition) bool { return p.Topic == topic })
	if i < 0 {
		t.Fatalf("the report lacks %s: %+v", topic, r)
	}
	p := r.Partitions[i]
	if got := fmt.Sprintf("%s, node %d, end %d", p.Replica, p.Leader, p.End); !strings.HasPrefix(got, want) {
		t.Errorf("%s: %s, want %s", topic, got, want)
	}
	return p
}
