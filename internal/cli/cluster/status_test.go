package cluster

import (
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// Nodes whose HTTP API serves only their own machines, which is the default, respond over Kafka.
func TestCheckStatus(t *testing.T) {
	offset := int64(7)
	healthy := func() *api.ClusterView {
		return &api.ClusterView{Controller: 1, Brokers: []api.BrokerView{
			{ID: 1, State: api.StateLive, Offset: &offset}, {ID: 2, State: api.StateLive}, {ID: 3, State: api.StateLive},
		}}
	}
	all := map[kafka.BrokerID]bool{1: true, 2: true, 3: true}
	for _, tc := range []struct {
		change  func(*api.ClusterView)
		reached map[kafka.BrokerID]bool
		want    string
	}{
		{func(*api.ClusterView) {}, all, ""},
		{func(*api.ClusterView) {}, map[kafka.BrokerID]bool{2: true},
			"Node 3 could not be checked (it does not respond)"},
		{func(*api.ClusterView) {}, nil, "broker 2 was not found at the addresses of --http; broker 3 was not"},
		{func(v *api.ClusterView) { v.Brokers[1].State = "fenced" }, all, "Node 2 is down"},
		{func(v *api.ClusterView) { v.Controller = -1 }, all, "no controller"},
		{func(v *api.ClusterView) { v.UnderReplicated = 2 }, all, "2 partitions are under-replicated"},
		{func(v *api.ClusterView) { v.Offline = 1 }, all, "1 partition is offline"},
	} {
		v := healthy()
		tc.change(v)
		err := (&status{ClusterView: v}).check(tc.reached)
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%v, want %q", err, tc.want)
		}
	}
}

func TestEndpointsHaveTheirScheme(t *testing.T) {
	b := api.BrokerView{Endpoints: []api.EndpointView{
		{Listener: "tcp", Port: 1},
		{Listener: "tls", Host: "h", Port: 2, TLS: true},
		{Listener: "sasl", Host: "h", Port: 3},
		{Listener: "sasl+tls-2", Host: "h", Port: 4, TLS: true},
		{Listener: "EXTERNAL", Host: "h", Port: 5, TLS: true},
	}}
	if got, want := endpointsOf(b), "*:1,tls://h:2,sasl://h:3,sasl+tls://h:4,tls://h:5"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
