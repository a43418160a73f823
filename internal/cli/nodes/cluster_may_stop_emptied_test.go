package nodes

import (
	"encoding/json"
	"net/http"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cli/exit"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// stuckStandby is what the nodes of release 0.16.0 answer while node 1 leads an emptied partition.
type stuckStandby struct {
	may       api.MayStopView
	cluster   api.ClusterView
	region    api.RegionView
	partition api.SizedPartition
}

func newStuckStandby() *stuckStandby {
	s := &stuckStandby{region: api.RegionView{Follows: "primary"}}
	s.may.Reasons = []string{
		"1 partitions would have too few in-sync replicas, for example clicks/0 (in sync: [1])",
		"node 2 has not recovered: 1 of its replicas are not in sync yet",
		"node 3 has not recovered: 1 of its replicas are not in sync yet",
	}
	all := []kafka.BrokerID{1, 2, 3}
	for _, id := range all {
		b := api.BrokerView{ID: id, State: api.StateLive, Release: &api.ReleaseView{Highest: 16}}
		s.cluster.Brokers = append(s.cluster.Brokers, b)
	}
	s.partition.PartitionView = api.PartitionView{Leader: 1, Replicas: all, ISR: all[:1], ELR: all[1:]}
	s.partition.DiskBytes = []int64{0, 500, 500}
	return s
}

func (s *stuckStandby) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	clicks := api.TopicView{Name: "clicks", Health: api.Health{UnderReplicated: 1}}
	_ = json.NewEncoder(w).Encode(map[string]any{
		"/v1/may-stop/1":               s.may,
		"/v1/cluster":                  s.cluster,
		"/v1/region":                   s.region,
		"/v1/topics":                   api.TopicsView{Topics: []api.TopicView{clicks}},
		"/v1/topics/clicks/partitions": api.TopicPartitions{MinInsync: 2, Partitions: []api.SizedPartition{s.partition}},
	}[r.URL.Path])
}

func TestMayStopOnEmptiedStandby(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		for name, change := range map[string]func(*stuckStandby){
			"":                         func(*stuckStandby) {},
			"no standby":               func(s *stuckStandby) { s.region.Follows = "" },
			"records":                  func(s *stuckStandby) { s.partition.End = 5 },
			"unknown offsets":          func(s *stuckStandby) { s.partition.Start, s.partition.End = -1, -1 },
			"a node is down":           func(s *stuckStandby) { s.cluster.Brokers[1].State = api.StateFenced },
			"an upgraded node lags":    func(s *stuckStandby) { s.cluster.Brokers[1].Release.Highest = 17 },
			"another partition":        func(s *stuckStandby) { s.may.Reasons[0] = "1" + s.may.Reasons[0] },
			"the quorum":               func(s *stuckStandby) { s.may.Reasons[2] = "1 of 3 voters would be left" },
			"the last copy would lead": func(s *stuckStandby) { s.partition.DiskBytes[2] = 0 },
		} {
			s := newStuckStandby()
			change(s)
			address := clitest.Serve(t, s).Listener.Addr().String()
			code, _, stderr := harness.Run(t, "cluster", "may-stop", "1", "--http", address)
			if (code == exit.OK) != (name == "") {
				t.Errorf("%q: exit code %d: %s", name, code, stderr)
			}
		}
	})
}
