package clusterapi

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/webtest"
)

func serve(t *testing.T, m web.Metadata) *web.Server {
	s, err := web.New(web.Options{Addr: "127.0.0.1:0", Listen: simnet.Loopback().Listen, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Shutdown(t.Context()) })
	a := &API{Node: &web.Node{NodeID: 1, Metadata: m}}
	s.Attach(a.Node, a.Feature())
	return s
}

func TestCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := serve(t, webtest.Three())
		var v api.ClusterView
		if code, _ := webtest.Get(t, node, "/v1/cluster", &v); code != 200 {
			t.Fatal(code, v)
		}
		if v.Controller != 2 || v.Term != 7 || v.Node != 1 || v.Offset != 4 || len(v.Voters) != 3 || v.Learners == nil || v.Topics != 1 ||
			v.Health != (api.Health{Partitions: 3, UnderReplicated: 3}) || len(v.Brokers) != 3 {
			t.Errorf("cluster: %+v", v)
		}
		down, live := v.Brokers[2], v.Brokers[0]
		if down.State != api.StateFenced || down.Why != "broker 3: its connection was closed and a redial refused" || down.Since.UnixMilli() != 4_000_000 ||
			down.Leads != 0 || down.Replicas != 3 || down.InSync != 0 || down.Offset != nil || !down.Voter {
			t.Errorf("broker 3: %+v", down)
		}
		if live.State != api.StateLive || live.Why != "began" || live.Leads != 3 || *live.Offset != 4 || live.Endpoints[0] != (api.EndpointView{Listener: "tcp", Host: "h", Port: 9092, TLS: false}) {
			t.Errorf("broker 1: %+v", live)
		}
	})
}

func TestJSON(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := webtest.Three()
		f.Apply("it is back", webtest.Fenced(3, false))
		for name, path := range map[string]string{"cluster": "/v1/cluster"} {
			_, body := webtest.Get(t, serve(t, f), path, new(any))
			webtest.CompareJSON(t, name, body)
		}
	})
}

// A removal must not lose the last complete replica, also if it is only an eligible leader because
// the disk of the last one in sync was replaced.
func TestOnlyCopyStays(t *testing.T) {
	p := &pb.PartitionChanged{Index: 0, Isr: &pb.BrokerList{}, Elr: &pb.BrokerList{Ids: []int32{2}}}
	f := webtest.Three()
	id := f.Image().Topic("orders").ID
	p.TopicId = id[:]
	if err := checkRemoval(f.Image(), 2, true); err != nil {
		t.Errorf("with other replicas: %v", err)
	}
	f.Apply("", &pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: p}})
	if err := checkRemoval(f.Image(), 2, true); err == nil || !strings.Contains(err.Error(), "the only copy of orders/0: start it, elect") {
		t.Errorf("the only copy was given up: %v", err)
	}
	if _, counts := survey(f.Image()); counts[2].alone != 1 || counts[3].alone != 0 {
		t.Errorf("only copies: %+v", counts)
	}
}

// TestOneVoterInMaintenanceAtATime: while one of three voters is down or shutting down, no other
// one may be stopped, because the cluster would have no controller.
func TestOneVoterInMaintenanceAtATime(t *testing.T) {
	for name, away := range map[string]*pb.BrokerFencing{"down": {Id: 2, Fenced: true}, "shutting down": {Id: 2, InControlledShutdown: true}} {
		f := webtest.NewMetadata(0)
		f.Apply("", webtest.Registered(1), webtest.Registered(2), webtest.Registered(3), webtest.Registered(4), webtest.Voters(1, 2, 3))
		reasons := func(id kafka.BrokerID) string {
			return strings.Join(mayNotStop(f.Image(), []kafka.BrokerID{1, 2, 3}, id, nil), "; ")
		}
		for id := range kafka.BrokerID(5) {
			if got := reasons(id); got != "" {
				t.Errorf("all voters are live, but node %d may not be stopped: %s", id, got)
			}
		}
		f.Apply("", &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: away}})
		for _, id := range []kafka.BrokerID{1, 3} {
			if got := reasons(id); !strings.Contains(got, "no majority") {
				t.Errorf("node 2 is %s, and node %d may be stopped: %q", name, id, got)
			}
		}
		if got := reasons(4); got != "" {
			t.Errorf("node 4 does not vote, but may not be stopped: %s", got)
		}
	}
}

// TestVoteOfALostDisk: a node that has returned with an empty disk does not vote at once.
func TestVoteOfALostDisk(t *testing.T) {
	f := webtest.NewMetadata(0)
	replaced := webtest.Registered(2)
	replaced.GetBrokerRegistered().Directory = append(make([]byte, 15), 1)
	f.Apply("", webtest.Registered(1), replaced, webtest.Registered(3), webtest.Voters(1, 2, 3))
	for id, may := range map[kafka.BrokerID]bool{1: false, 2: true, 3: false} {
		if got := mayNotStop(f.Image(), []kafka.BrokerID{1, 2, 3}, id, nil); (len(got) == 0) != may {
			t.Errorf("node 2 has no vote yet, and node %d may be stopped: %v; want %v", id, got, may)
		}
	}
}

// TestNextRestartWaitsForRecovery: after a node has restarted, the next one may be stopped only
// once the replicas are in sync again. Otherwise producers would be refused.
func TestNextRestartWaitsForRecovery(t *testing.T) {
	f := webtest.NewMetadata(0)
	behind := &metadata.Partition{Leader: 1, Replicas: []kafka.BrokerID{1, 2, 3}, ISR: []kafka.BrokerID{1, 3}}
	created := func(p *metadata.Partition) *pb.Record {
		id := kafka.TopicID{1}
		return &pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: &pb.TopicCreated{Name: "orders", Id: id[:], Partitions: []*pb.Partition{metadata.PartitionMessage(p)}}}}
	}
	f.Apply("", webtest.Registered(1), webtest.Registered(2), webtest.Registered(3), created(behind))
	reasons := func(id kafka.BrokerID) string { return strings.Join(mayNotStop(f.Image(), nil, id, nil), "; ") }
	if got := reasons(3); !strings.Contains(got, "orders/0") {
		t.Errorf("node 2 has not recovered, and node 3 may be stopped: %q", got)
	}
	f.Apply("", &pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: &pb.PartitionChanged{TopicId: append([]byte{1}, make([]byte, 15)...),
		Isr: &pb.BrokerList{Ids: []int32{1, 2, 3}}}}})
	if got := reasons(3); got != "" {
		t.Errorf("node 2 has recovered, but node 3 may not be stopped: %s", got)
	}
}

// TestLastStoppedNodeRecoversFirst: the next node waits, although the replicas that are in sync
// would suffice for acks=all. A replica on a slow disk is not waited for.
func TestLastStoppedNodeRecoversFirst(t *testing.T) {
	f := webtest.NewMetadata(0)
	f.Apply("", webtest.Registered(1), webtest.Registered(2), webtest.Registered(3), webtest.Created("orders", 1))
	f.Apply("", f.Changed("orders", 0, 1, 1, 3), &pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{ResourceType: int32(metadata.TopicResource),
		ResourceName: "orders", Set: []*pb.ConfigEntry{{Key: metadata.MinInsyncReplicasKey, Value: "1"}}}}})
	reasons := func(id kafka.BrokerID) string { return strings.Join(mayNotStop(f.Image(), nil, id, nil), "; ") }
	if got := reasons(3); got != "node 2 has not recovered: 1 of its replicas are not in sync yet" {
		t.Errorf("node 3: %q", got)
	}
	if got := reasons(2); got != "" {
		t.Errorf("node 2, which is not in sync: %q", got)
	}
	f.Apply("", &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: 2, Fenced: true}}})
	if got := reasons(3); !strings.Contains(got, "node 2 has not recovered") {
		t.Errorf("node 3, while node 2 replays its log: %q", got)
	}
	f.Apply("", &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: 2, Slow: true}}})
	if got := reasons(3); got != "" {
		t.Errorf("node 3, while the disk of node 2 is slow: %q", got)
	}
}

func TestEventCounts(t *testing.T) {
	change := func(sizes ...int) metadata.ISRUpdated {
		p := &metadata.Partition{}
		for _, n := range sizes {
			p.History = append(p.History, metadata.Change{ISR: make([]kafka.BrokerID, n)})
		}
		return metadata.ISRUpdated{Partition: p}
	}
	var c eventCounts
	for _, e := range []metadata.Event{
		change(3, 3, 2), change(2, 1), change(1, 3), change(2), change(2, 2),
		metadata.PartitionLeaderChanged{}, metadata.BrokerFenced{}, metadata.BrokerFenced{}, metadata.SnapshotInstalled{},
	} {
		c.count(e)
	}
	if c.shrinks.Load() != 2 || c.expands.Load() != 1 || c.leaders.Load() != 1 || c.fences.Load() != 2 {
		t.Errorf("%d shrinks, %d expands, %d leaders, %d fences", c.shrinks.Load(), c.expands.Load(), c.leaders.Load(), c.fences.Load())
	}
}

// A leader that cannot replicate has lost its followers. Stopping it lets them take over.
func TestSickLeaderMayStop(t *testing.T) {
	f := webtest.NewMetadata(0)
	voters := []kafka.BrokerID{1, 2, 3}
	f.Apply("", webtest.Registered(1), webtest.Registered(2), webtest.Registered(3), webtest.Created("orders", 1))
	alone := f.Changed("orders", 0, 1, 1)
	alone.GetPartitionChanged().Elr = &pb.BrokerList{Ids: []int32{2}}
	f.Apply("", alone)
	if len(mayNotStop(f.Image(), voters, 1, nil)) == 0 {
		t.Error("a healthy leader may stop while its followers catch up")
	}
	demotion := &pb.BrokerFencing{Id: 1, Slow: true, Fault: int32(metadata.FaultNetwork)}
	f.Apply("", &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: demotion}})
	if got := mayNotStop(f.Image(), voters, 1, nil); len(got) > 0 {
		t.Errorf("the sick leader may not stop: %q", got)
	}
	if len(mayNotStop(f.Image(), voters, 3, nil)) == 0 {
		t.Error("a healthy voter may stop, although the quorum would depend on the sick one")
	}
	f.Apply("", &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: 2, Fenced: true}}})
	if len(mayNotStop(f.Image(), nil, 1, nil)) == 0 {
		t.Error("the sick leader may stop without a successor")
	}
}
