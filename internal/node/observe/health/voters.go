package health

import (
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// unspreadVoters returns a problem if the quorum cannot do without one rack, unless all nodes are
// in that rack. It is no fault for `chronik cluster status --check`, because a cluster in two racks
// always has such a rack.
func unspreadVoters(v *api.ClusterView) []api.HealthProblem {
	voters := map[string][]kafka.BrokerID{}
	for _, b := range v.Brokers {
		if b.Voter {
			voters[b.Rack] = append(voters[b.Rack], b.ID)
		}
	}
	for _, b := range v.Brokers {
		if b.Rack != "" && 2*len(voters[b.Rack]) >= len(v.Voters) && hasOtherRack(v, b.Rack) {
			why := fmt.Sprintf("rack %s has %d of the %d voters (%s), so its loss would leave no controller",
				b.Rack, len(voters[b.Rack]), len(v.Voters), list(voters[b.Rack]))
			return Finding{Kind: &oneRack, Why: why}.inCluster()
		}
	}
	return nil
}

func hasOtherRack(v *api.ClusterView, rack string) bool {
	return slices.ContainsFunc(v.Brokers, func(b api.BrokerView) bool { return b.Rack != "" && b.Rack != rack })
}

// OutdatedVoters returns the finding of a node whose cluster.voters should have the given value.
func OutdatedVoters(why, value string) Finding {
	return Finding{Kind: votersOutdated.with("{voters}", value), Why: why}
}
