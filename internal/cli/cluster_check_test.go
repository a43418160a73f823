package cli

import (
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
)

// Nodes whose HTTP API serves only their own machines, which is the default, respond over Kafka.
func TestCheckStatus(t *testing.T) {
	offset := metadata.Offset(7)
	healthy := func() *admin.ClusterView {
		return &admin.ClusterView{Controller: 1, Brokers: []admin.BrokerView{
			{ID: 1, State: admin.StateLive, Offset: &offset}, {ID: 2, State: admin.StateLive}, {ID: 3, State: admin.StateLive},
		}}
	}
	all := map[kafka.BrokerID]bool{1: true, 2: true, 3: true}
	for _, tc := range []struct {
		change  func(*admin.ClusterView)
		reached map[kafka.BrokerID]bool
		want    string
	}{
		{func(*admin.ClusterView) {}, all, ""},
		{func(*admin.ClusterView) {}, map[kafka.BrokerID]bool{2: true}, "broker 3 does not respond"},
		{func(*admin.ClusterView) {}, nil, "broker 2 does not respond; broker 3 does not respond"},
		{func(v *admin.ClusterView) { v.Brokers[1].State = "fenced" }, all, "broker 2 is fenced"},
		{func(v *admin.ClusterView) { v.Controller = -1 }, all, "no controller"},
		{func(v *admin.ClusterView) { v.UnderReplicated = 2 }, all, "2 under-replicated"},
	} {
		v := healthy()
		tc.change(v)
		if err := checkStatus(v, tc.reached); (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%v, want %q", err, tc.want)
		}
	}
}
