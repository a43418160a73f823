package cli

import (
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/httpapi"
)

// Nodes whose HTTP API serves only their own machines, which is the default, respond over Kafka.
func TestCheckStatus(t *testing.T) {
	offset := metadata.Offset(7)
	healthy := func() *httpapi.ClusterView {
		return &httpapi.ClusterView{Controller: 1, Brokers: []httpapi.BrokerView{
			{ID: 1, State: httpapi.StateLive, Offset: &offset}, {ID: 2, State: httpapi.StateLive}, {ID: 3, State: httpapi.StateLive},
		}}
	}
	all := map[kafka.BrokerID]bool{1: true, 2: true, 3: true}
	for _, tc := range []struct {
		change  func(*httpapi.ClusterView)
		reached map[kafka.BrokerID]bool
		want    string
	}{
		{func(*httpapi.ClusterView) {}, all, ""},
		{func(*httpapi.ClusterView) {}, map[kafka.BrokerID]bool{2: true}, "broker 3 does not respond"},
		{func(*httpapi.ClusterView) {}, nil, "broker 2 does not respond; broker 3 does not respond"},
		{func(v *httpapi.ClusterView) { v.Brokers[1].State = "fenced" }, all, "broker 2 is fenced"},
		{func(v *httpapi.ClusterView) { v.Controller = -1 }, all, "no controller"},
		{func(v *httpapi.ClusterView) { v.UnderReplicated = 2 }, all, "2 under-replicated"},
	} {
		v := healthy()
		tc.change(v)
		if err := checkStatus(v, tc.reached); (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%v, want %q", err, tc.want)
		}
	}
}
