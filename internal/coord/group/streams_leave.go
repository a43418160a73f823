package group

import (
	"cmp"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/streams"
)

func (m *Machine) streamsLeave(tx *coordinator.Tx, g *streamsGroup, r *StreamsHeartbeatRequest) (StreamsAnswer, error) {
	if err := g.checkMember(r.MemberID); err != nil {
		return StreamsAnswer{}, err
	}
	if r.ShutdownApplication {
		g.shutdown = cmp.Or(g.shutdown, r.MemberID)
	}
	m.removeStreamsMember(tx, g, r.MemberID, "member left")
	resp := kmsg.NewPtrStreamsGroupHeartbeatResponse()
	resp.MemberID, resp.MemberEpoch, resp.Status = r.MemberID, epochLeave, []streams.Status{}
	return StreamsAnswer{StreamsGroupHeartbeatResponse: resp}, nil
}

// removeStreamsMember removes a member of a streams group and frees its tasks.
func (m *Machine) removeStreamsMember(tx *coordinator.Tx, g *streamsGroup, member, cause string) {
	mb := g.members[member]
	g.epoch++
	tx.Append(g.epochRecord())
	m.history.begin(tx, g.id, g.epoch, mb.causes(cause))
	g.holders.Remove(mb.Holder, g.progress[member])
	g.forget(tx, member)
	cancelTimers(tx, g.id, member)
	if len(g.members) == 0 {
		tx.Cancel(delayKey(g.id))
		m.history.end(tx, g.id, g.epoch)
	}
}

// forget removes the records of a member. Once the first tombstone is committed, a replay treats
// the member as removed.
func (g *streamsGroup) forget(tx *coordinator.Tx, member string) {
	for _, kind := range []int16{streamsMemberKind, streamsTargetKind, streamsProgressKind} {
		tx.Append(tombstone(kind, g.id, member))
		g.drop(kind, member)
	}
	g.endpoints = nil
}

func (g *streamsGroup) tombstones(tx *coordinator.Tx) {
	for _, kind := range []int16{streamsTopologyKind, streamsTargetEpochKind, streamsEpochKind} {
		tx.Append(tombstone(kind, g.id))
	}
}

// removeStreamsMemberAfter removes the member that key names once d has passed.
func (m *Machine) removeStreamsMemberAfter(tx *coordinator.Tx, g *streamsGroup, key coordinator.TimerKey, d time.Duration, cause string) {
	tx.After(key, d, func(tx *coordinator.Tx) {
		mb := g.members[key.B]
		m.logger.Info(cause, "group", g.id, "groupEpoch", g.epoch, "member", mb.Member, "client", clientOf(mb.clientID, mb.clientHost), "after", d)
		m.removeStreamsMember(tx, g, mb.Member, cause)
	})
}

// watchTasks sets the rebalance timeout for a member that has to give up tasks.
func (m *Machine) watchTasks(tx *coordinator.Tx, g *streamsGroup, member string) {
	if key := revokeKey(g.id, member); g.progress[member].State == streams.Unrevoked {
		m.removeStreamsMemberAfter(tx, g, key, millis(g.members[member].rebalanceTimeout), "member did not revoke tasks in time")
	} else {
		tx.Cancel(key)
	}
}
