package cluster

import (
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

func TestMayNotShrink(t *testing.T) {
	for _, tc := range []struct {
		size   kafka.BrokerID
		change func(*api.ClusterView)
		want   string
	}{
		{4, func(*api.ClusterView) {}, ""},
		{3, func(*api.ClusterView) {}, ""},
		{3, func(v *api.ClusterView) { v.Brokers[3].Replicas = 2 }, "node 3 has 2 replicas"},
		{3, func(v *api.ClusterView) { v.Brokers[3] = api.BrokerView{ID: 3, Replicas: 1} }, "node 3 has 1 replica"},
		{3, func(v *api.ClusterView) { v.Brokers[3] = api.BrokerView{ID: 3} }, ""},
		{3, func(v *api.ClusterView) { v.Brokers[3].Draining = false }, "node 3 can get replicas"},
		{3, func(v *api.ClusterView) { v.Controller = -1 }, "no controller"},
		{2, func(*api.ClusterView) {}, ""},
		{2, func(v *api.ClusterView) { v.Brokers[1].State = "fenced" }, "1 of 3 voters"},
		{1, func(*api.ClusterView) {}, "1 of 3 voters"},
	} {
		v := &api.ClusterView{Voters: []kafka.BrokerID{0, 1, 2}}
		for id := range kafka.BrokerID(4) {
			v.Brokers = append(v.Brokers, api.BrokerView{ID: id, State: api.StateLive, Voter: id < 3, Draining: id > 0})
		}
		tc.change(v)
		got := strings.Join(mayNotShrink(v, tc.size), "; ")
		if !strings.Contains(got, tc.want) || tc.want == "" && got != "" {
			t.Errorf("to %d nodes: %q, want %q", tc.size, got, tc.want)
		}
	}
}
