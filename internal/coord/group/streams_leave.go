package group

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/streams"
)

func (m *Machine) streamsLeave(tx *coordinator.Tx, g *streamsGroup, r *StreamsHeartbeatRequest) (StreamsAnswer, error) {
	if _, err := g.member(r.MemberID); err != nil {
		return StreamsAnswer{}, err
	}
	if r.ShutdownApplication {
		g.shutdown = cmp.Or(g.shutdown, r.MemberID)
	}
	m.removeMembers(tx, g, []string{r.MemberID}, "member left", "")
	resp := kmsg.NewPtrStreamsGroupHeartbeatResponse()
	resp.MemberID, resp.MemberEpoch, resp.Status = r.MemberID, epochLeave, []streams.Status{}
	return StreamsAnswer{StreamsGroupHeartbeatResponse: resp}, nil
}

// watchTasks sets the rebalance timeout for a member that has to give up tasks.
func (m *Machine) watchTasks(tx *coordinator.Tx, g *streamsGroup, member string) {
	if key := revokeKey(g.id, member); g.progress[member].State == streams.Unrevoked {
		m.removeAfter(tx, g, key, millis(g.members[member].rebalanceTimeout), "member did not revoke tasks in time", nil)
	} else {
		tx.Cancel(key)
	}
}
