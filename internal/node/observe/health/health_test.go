package health

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/node/http/api"
)

// cluster has three live nodes and the topics orders and secret. The record at offset N is from
// second N.
type cluster struct {
	t *testing.T
	Checker
	Facts
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{t: t, Facts: Facts{Now: time.Unix(100, 0), Image: metadata.Empty(), Reports: map[kafka.BrokerID]Report{}}}
	c.Cluster = api.ClusterView{Node: 1, Controller: 1, Voters: []kafka.BrokerID{1, 2, 3}}
	var records []*pb.Record
	for _, id := range c.Cluster.Voters {
		c.Reports[id] = Report{NodeHealth: api.NodeHealth{ID: id}}
		records = append(records, &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: &pb.BrokerRegistered{
			Id: int32(id), Incarnation: make([]byte, 16), Directory: make([]byte, 16),
		}}})
	}
	for _, name := range []string{"orders", "secret"} {
		p := &pb.Partition{Replicas: []int32{1, 2, 3}, Isr: []int32{1, 2, 3}, LeaderPlusOne: 2}
		records = append(records, &pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: &pb.TopicCreated{
			Name: name, Id: fmt.Appendf(nil, "%16s", name), Partitions: []*pb.Partition{p, p},
		}}})
	}
	c.apply("began", records...)
	return c
}

func (c *cluster) apply(reason string, records ...*pb.Record) {
	for _, r := range records {
		r.Reason = reason
	}
	next := c.Image.Offset() + 1
	c.Image, _ = c.Image.Apply(next, &pb.Entry{TimeMs: 1000 * int64(next), Records: records})
}

func (c *cluster) change(reason, topic string, index, leader int32, isr ...int32) {
	c.Cluster.UnderReplicated = 1
	c.apply(reason, &pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: &pb.PartitionChanged{
		TopicId: fmt.Appendf(nil, "%16s", topic), Index: index, LeaderPlusOne: new(leader + 1), Isr: &pb.BrokerList{Ids: isr},
	}}})
}

func (c *cluster) state(reason string, state *pb.BrokerFencing) {
	c.apply(reason, &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: state}})
}

// want checks the status, and each problem as "summary, since SECOND: why".
func (c *cluster) want(status string, problems ...string) api.HealthView {
	c.t.Helper()
	c.Cluster.Brokers = nil
	for b := range c.Image.Brokers() {
		state := map[bool]string{false: api.StateLive, true: api.StateFenced}[b.Fenced]
		c.Cluster.Brokers = append(c.Cluster.Brokers, api.BrokerView{ID: b.ID, State: state})
	}
	v := c.Check(c.Facts)
	var got []string
	for _, p := range v.Problems {
		since := map[bool]string{false: "since", true: "at least since"}[p.AtLeast]
		got = append(got, fmt.Sprintf("%s, %s %d: %.40s", p.Summary, since, p.Since.Unix(), p.Why))
		if p.Next == "" {
			c.t.Errorf("%s has no next step", p.Summary)
		}
	}
	if v.Status != status || !slices.Equal(got, problems) {
		c.t.Errorf("%s:\n%s\nwant %s:\n%s", v.Status, strings.Join(got, "\n"), status, strings.Join(problems, "\n"))
	}
	return v
}

func TestSinceWhenPartitionsHaveProblems(t *testing.T) {
	c := newCluster(t)
	c.want("ok")
	c.change("3 lags", "orders", 0, 1, 1, 2)
	c.change("elected", "orders", 0, 2, 1, 2)
	c.change("2 lags", "orders", 1, 1, 1, 3)
	c.want("warning", "2 partitions are under-replicated, since 2: 3 lags")
	c.change("3 is back", "orders", 0, 2, 1, 2, 3)
	c.change("3 lags again", "orders", 0, 2, 1, 2)
	c.want("warning", "2 partitions are under-replicated, since 4: 2 lags")
	c.change("alone", "orders", 1, 1, 1)
	c.change("dead", "secret", 0, -1)
	v := c.want("critical", "1 partition is below min.insync.replicas, since 7: alone", "1 partition is offline, since 8: dead",
		"1 partition is under-replicated, since 6: 3 lags again")
	if p := v.Problems[1]; p.Command != "chronik explain secret/0" {
		t.Errorf("%+v", p)
	}

	c = newCluster(t)
	for i := range int32(10) { // more than the history holds
		c.change("elected", "orders", 0, 1+i%2, 1, 2)
	}
	c.want("warning", "1 partition is under-replicated, at least since 4: elected")
	c.apply("raised", &pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{
		ResourceType: int32(metadata.TopicResource), ResourceName: "orders", Set: []*pb.ConfigEntry{{Key: "min.insync.replicas", Value: "3"}},
	}}})
	c.want("critical", "1 partition is below min.insync.replicas, at least since 100: elected")
}

func TestSilenceIsNoHealth(t *testing.T) {
	c := newCluster(t)
	report := c.Reports[2]
	silent := func(later time.Duration, since int) {
		t.Helper()
		delete(c.Reports, 2)
		c.Now, c.Silent = c.Now.Add(later), map[kafka.BrokerID]error{2: errors.New("timeout")}
		c.want("warning", fmt.Sprintf("Node 2 could not be checked, at least since %d: timeout", since))
	}
	silent(0, 100)
	silent(10*time.Second, 100)
	silent(100*time.Second, 210) // the node may have responded in between
	c.Reports[2] = report
	c.want("ok")
	silent(time.Second, 211)
}

func TestProblemsOfNodes(t *testing.T) {
	c := newCluster(t)
	c.state("3 is dead", &pb.BrokerFencing{Id: 3, Fenced: true})
	c.state("its disk hangs", &pb.BrokerFencing{Id: 2, Slow: true})
	c.state("disk of 1", &pb.BrokerFencing{Id: 1, Slow: true, Fault: int32(metadata.FaultDiskFull)})
	b := NewBuilder(1, nil)
	b.Add(Finding{Kind: &DiskFull, Why: "0 free"})
	b.Add(Finding{Kind: &Uploads, Topic: "orders", Since: time.Unix(50, 0), Why: "later"})
	b.Add(Finding{Kind: &Uploads, Topic: "secret", Since: time.Unix(40, 0), Why: "denied"})
	c.Reports[1] = Report{Problems: b.Problems(), BucketProblems: []string{"wrong"}}
	c.Cluster.BucketProblems, c.Cluster.Controller, c.ControllerSince = []string{"wrong"}, -1, time.Unix(90, 0)
	c.want("critical",
		"There is no controller, at least since 90: Node 1 reaches no majority of the voters",
		"The disk of node 1 is full, at least since 4: 0 free",
		"Node 3 is down, since 2: 3 is dead",
		"The bucket cannot be used, at least since 100: wrong",
		"Node 1 cannot upload 2 partitions, since 40: denied",
		"Node 2 is demoted because of its disk, at least since 3: its disk hangs")
}

func TestOwnTopics(t *testing.T) {
	c := newCluster(t)
	c.Visible = func(topic string) bool { return topic == "orders" }
	c.state("3 is dead", &pb.BrokerFencing{Id: 3, Fenced: true})
	c.change("dead", "secret", 0, -1)
	b := NewBuilder(1, c.Visible)
	b.Add(Finding{Kind: &DiskLow})
	b.Add(Finding{Kind: &Damaged, Topic: "secret"})
	c.Reports[1] = Report{Problems: b.Problems(), BucketProblems: []string{"wrong"}}
	if v := c.want("ok"); !v.OwnTopics || len(v.Nodes) > 0 {
		t.Errorf("%+v", v)
	}
	c.change("by the client of an administrator", "orders", 0, 1, 1, 2)
	delete(c.Reports, 2)
	c.want("warning", "Node 2 could not be checked, at least since 100: ", "1 partition is under-replicated, since 4: ")
}

func TestExamplesPreferTopicsOfUsers(t *testing.T) {
	b := NewBuilder(1, nil)
	for i := range int32(9) {
		b.Add(Finding{Kind: &offline, Topic: kafka.OffsetsTopic, Partition: i})
	}
	b.Add(Finding{Kind: &offline, Topic: "-orders"})
	if p := b.Problems()[0]; p.Partitions != 10 || len(p.Examples) != examplesMax || p.Command != "chronik explain -- -orders/0" {
		t.Errorf("%+v", p)
	}
}

func TestNoPromiseWithoutAController(t *testing.T) {
	c := newCluster(t)
	c.change("3 lags", "orders", 0, 1, 1, 2)
	for controller, want := range map[kafka.BrokerID]bool{1: true, -1: false} {
		c.Cluster.Controller = controller
		problems := c.Check(c.Facts).Problems
		if next := problems[len(problems)-1].Next; strings.Contains(next, "can read and write") != want {
			t.Errorf("controller %d: %s", controller, next)
		}
	}
}

func TestNoPromiseWithAFullDisk(t *testing.T) {
	c := newCluster(t)
	c.change("3 lags", "orders", 0, 1, 1, 2)
	for kind, want := range map[*Kind]bool{&DiskLow: true, &DiskFull: false, &WALDiskFull: false} {
		b := NewBuilder(1, nil)
		b.Add(Finding{Kind: kind})
		c.Reports[1] = Report{NodeHealth: api.NodeHealth{ID: 1}, Problems: b.Problems()}
		if text := fmt.Sprint(c.Check(c.Facts).Problems); strings.Contains(text, "can read and write") != want {
			t.Errorf("%s: %s", kind.name, text)
		}
	}
}

func TestDifferentApplyFiles(t *testing.T) {
	c := newCluster(t)
	have := func(digests ...string) {
		for i, digest := range digests {
			c.Reports[kafka.BrokerID(i+1)] = Report{ApplyDigest: digest}
		}
	}
	have("a", "", "a")
	c.want("ok")
	have("a", "b", "a")
	c.want("warning", "The nodes have different files in apply.file, at least since 100: Nodes with equal files: (1, 3), (2). Whe")
	c.Visible = func(string) bool { return true }
	c.want("ok")
}

func TestNetworkFaultDoesNotBlameTheDisk(t *testing.T) {
	for _, fault := range []metadata.Fault{metadata.NoFault, metadata.FaultNetwork} {
		c := newCluster(t)
		c.state("check the MTU", &pb.BrokerFencing{Id: 2, Slow: true, Fault: int32(fault)})
		v := c.want("warning", "Node 2 is demoted, at least since 2: check the MTU")
		if p := v.Problems[0]; p.Kind != "node_demoted" || p.Command != "chronik cluster may-stop 2" {
			t.Errorf("%+v", p)
		}
	}
}

func TestOfflinePartitionNamesTheLostDisk(t *testing.T) {
	c := newCluster(t)
	c.change("1 is silent", "orders", 0, -1, 1)
	c.want("critical", "1 partition is offline, since 2: 1 is silent")
	c.change("1 has a new disk", "orders", 0, -1)
	c.want("critical", "1 partition is offline, since 2: 1 has a new disk")
}
