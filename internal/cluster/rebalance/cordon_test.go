package rebalance

import (
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

func cordon(id kafka.BrokerID) *pb.Record {
	r := metadata.BrokerConfig(id)
	return &pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{
		ResourceType: int32(r.Type), ResourceName: r.Name, Set: []*pb.ConfigEntry{{Key: metadata.CordonKey, Value: "*"}}}}}
}

// TestPlansWithCordonsEnd: a cordoned broker gets no replica, gives none for an even spread, and no
// plan follows a plan.
func TestPlansWithCordonsEnd(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 7))
		s := randomShape(rng)
		c := s.cluster(t, rng)
		closed := map[kafka.BrokerID]bool{}
		var records []*pb.Record
		for _, id := range rng.Perm(len(s.racks))[:1+rng.IntN(len(s.racks))] {
			closed[kafka.BrokerID(id)], records = true, append(records, cordon(kafka.BrokerID(id)))
		}
		c.Image, _ = c.Image.Apply(c.Image.Offset()+1, &pb.Entry{Records: records})
		plan := Make(c)
		checkPlan(t, c, plan)
		for _, m := range plan.Moves {
			r := metadata.Reassignment{Original: m.From, Target: m.To}
			for _, id := range r.Removing() {
				if closed[id] && m.Goal != Racks {
					t.Errorf("%s/%d leaves the cordoned broker %d to serve %s", m.Topic, m.Partition.Partition, id, m.Goal)
				}
			}
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func TestResizeWithCordon(t *testing.T) {
	c := parseCluster(t, "broker 1\nbroker 2 cordoned\nbroker 3\ntopic orders assignment=1;2")
	plan, err := Resize(c, c.Image.Topic("orders"), 2)
	if got := describe(plan); err != nil || !strings.HasPrefix(got, "orders/0 [1] -> [1 3], 0 bytes, replication factor\norders/1 [2] -> [2 1]") {
		t.Errorf("2 replicas: %s, %v", got, err)
	}
	if _, err := Resize(c, c.Image.Topic("orders"), 3); err == nil || !strings.Contains(err.Error(), "broker 2 is cordoned") {
		t.Errorf("3 replicas: %v", err)
	}
}

// TestNothingWaitsForACordon: it ends only when an operator says so.
func TestNothingWaitsForACordon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := parseCluster(t, "broker 1 draining\nbroker 2\nbroker 3 cordoned\nbroker 4 cordoned fenced\ntopic orders assignment=1,2")
		if unmet := Make(c).Unmet; len(unmet) != 1 || len(unmet[0].WaitsFor) > 0 {
			t.Errorf("a drain without a place for its replica: %+v", unmet)
		}
		// Broker 3 was removed, and only broker 4 could replace it.
		c = parseCluster(t, `broker 1
		broker 2
		broker 4 cordoned
		topic degraded assignment=1,2,3;1,2,3;1,2,3;1,2,3 missing=3
		topic orders assignment=1,2;1,2`)
		if got, want := next(balancer(t), c), "orders/0 [2 1]"; got != want {
			t.Errorf("moves while a lost replica cannot be replaced: %q, want %q", got, want)
		}
	})
}
