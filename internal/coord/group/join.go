package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/budget"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// newMemberJoinTimeout is how long the JoinGroup of a member that cannot send heartbeats may wait,
// as in Kafka.
const newMemberJoinTimeout = 5 * time.Minute

// JoinRequest is a JoinGroup request with its client.
type JoinRequest struct {
	*kmsg.JoinGroupRequest
	ClientID   string
	ClientHost string // in Kafka's format: "/127.0.0.1"
	By         budget.Client

	protocols []protocol
}

// Prepare copies the protocols out of the request's frame. Only the first call has an effect, as
// the frame may be reused before a retry.
func (r *JoinRequest) Prepare() {
	if r.Protocols != nil {
		r.protocols, r.Protocols = copyProtocols(r.Protocols), nil
	}
}

// protocolsMax limits the metadata of a member's protocols together, as a multiple of the largest
// record. Only the chosen protocol is stored, but all are kept in memory.
const protocolsMax = 4

// storable reports whether a group with this member can be stored, whichever protocol is chosen.
func (r *JoinRequest) storable(recordMax int) bool {
	const suffix = 64 // a member ID is the instance ID or the client ID with a random suffix
	longest := max(len(r.ProtocolType), len(kafka.OrEmpty(r.InstanceID))+suffix, len(r.ClientID)+suffix)
	return r.bytes() <= protocolsMax*recordMax && longest <= coordinator.NameMax &&
		!slices.ContainsFunc(r.protocols, func(p protocol) bool { return len(p.metadata) > recordMax || len(p.name) > coordinator.NameMax })
}

func (r *JoinRequest) bytes() (n int) {
	for i := range r.protocols {
		n += len(r.protocols[i].name) + len(r.protocols[i].metadata)
	}
	return n
}

func (r *JoinRequest) rebalanceTimeout() int32 {
	if r.Version == 0 {
		return r.SessionTimeoutMillis
	}
	return r.RebalanceTimeoutMillis
}

func joinError(memberID string, err *kafka.Error) *kmsg.JoinGroupResponse {
	resp := kmsg.NewPtrJoinGroupResponse()
	resp.MemberID, resp.ErrorCode = memberID, err.Code
	return resp
}

// Join adds a member to a group, or continues its membership. p is answered when the rebalance has
// ended.
func (m *Machine) Join(tx *coordinator.Tx, r *JoinRequest, p *JoinPromise) {
	limits := m.limits()
	session := time.Duration(r.SessionTimeoutMillis) * time.Millisecond
	if session < limits.MinSessionTimeout || session > limits.MaxSessionTimeout {
		coordinator.Answer(tx, p, joinError(r.MemberID, kafka.ErrInvalidSessionTimeout))
		return
	}
	if !r.storable(limits.RecordMaxBytes) {
		m.logger.Info("JoinGroup rejected: metadata too large", "group", r.Group, "client", clientOf(r.ClientID, r.ClientHost),
			"protocols", len(r.protocols), "bytes", r.bytes(), "recordBytesMax", limits.RecordMaxBytes)
		coordinator.Answer(tx, p, joinError(r.MemberID, kafka.ErrInvalidRequest))
		return
	}
	if r.MemberID == "" && m.admitJoin(r.Group, "", r.InstanceID, r.By) != nil {
		coordinator.Answer(tx, p, joinError("", kafka.ErrGroupMaxSizeReached))
		return
	}
	m.ledger.touch(r.Group) // members are not in the log before the rebalance ends
	if other := m.groups[r.Group]; other != nil {
		switch c := m.consumer(r.Group); {
		case other.removable() && r.MemberID == "": // an empty consumer or streams group can change its type
			m.removeGroup(tx, r.Group)
		case c != nil:
			m.answerJoinConsumer(tx, c, r, p)
			return
		case !other.removable():
			coordinator.Answer(tx, p, joinError("", kafka.ErrInconsistentGroupProtocol))
			return
		}
	}
	g, created := m.classics[r.Group], false
	if g == nil {
		if r.MemberID != "" {
			coordinator.Answer(tx, p, joinError(r.MemberID, kafka.ErrUnknownMemberID))
			return
		}
		g, created = m.create(r.Group, tx.Millis()), true
	}
	before := tx.Appended()
	switch {
	case !g.accepts(r.MemberID, limits.MaxSize):
		m.drop(tx, g, r.MemberID)
		coordinator.Answer(tx, p, joinError("", kafka.ErrGroupMaxSizeReached))
		m.completeIfJoined(tx, g) // the group may have waited for this member
	case !g.supports(r.ProtocolType, r.protocols):
		coordinator.Answer(tx, p, joinError(r.MemberID, kafka.ErrInconsistentGroupProtocol))
	case r.MemberID == "":
		m.joinNew(tx, g, r, p)
	default:
		m.joinExisting(tx, g, r, p)
	}
	if created && tx.Appended() == before {
		tx.Append(emptyGroupRecord(g))
	}
}

// accepts reports whether group.max.size allows the member. During a rebalance only members that
// have joined count, so that a group that is too large loses the members that join last.
func (g *classic) accepts(memberID string, maxSize int) bool {
	mb := g.byID[memberID]
	switch g.state {
	case PreparingRebalance:
		return mb != nil && mb.join != nil || g.awaiting < maxSize
	case CompletingRebalance, Stable:
		return mb != nil || len(g.members) < maxSize
	}
	return true
}

// pendingMax is the maximum number of members of a group that have received an ID and not joined
// with it. Further clients have to retry.
const pendingMax = 10_000

func (m *Machine) joinNew(tx *coordinator.Tx, g *classic, r *JoinRequest, p *JoinPromise) {
	if r.InstanceID != nil {
		id := *r.InstanceID + "-" + m.newID()
		if old, ok := g.static[*r.InstanceID]; ok {
			m.debug(g, "replacing static member", "instance", *r.InstanceID, "old", old, "member", id)
			m.replaceStatic(tx, g, r, g.byID[old], id, p)
			return
		}
		m.addMember(tx, g, r, id, p)
		return
	}
	id := r.ClientID + "-" + m.newID()
	if r.Version >= 4 { // KIP-394: the client has to join again with its ID, so that a lost answer does not leave an unused member
		if len(g.pendingJoin) >= pendingMax {
			coordinator.Answer(tx, p, joinError("", kafka.ErrCoordinatorLoadInProgress))
			return
		}
		put(&g.pendingJoin, id, struct{}{})
		m.session(tx, g, id, time.Duration(r.SessionTimeoutMillis)*time.Millisecond)
		coordinator.Answer(tx, p, joinError(id, kafka.ErrMemberIDRequired))
		return
	}
	m.addMember(tx, g, r, id, p)
}

func (m *Machine) joinExisting(tx *coordinator.Tx, g *classic, r *JoinRequest, p *JoinPromise) {
	refuse := func(err *kafka.Error) { coordinator.Answer(tx, p, joinError(r.MemberID, err)) }
	if _, pending := g.pendingJoin[r.MemberID]; pending {
		if r.InstanceID != nil { // only dynamic members are pending
			refuse(kafka.ErrUnknownMemberID)
			return
		}
		m.addMember(tx, g, r, r.MemberID, p)
		return
	}
	if err := g.validate(r.MemberID, r.InstanceID); err != nil {
		refuse(err)
		return
	}
	mb := g.byID[r.MemberID]
	switch {
	case m.catchesUp(g, mb, r):
		m.catchUp(tx, g, r, mb, p)
	case g.state == PreparingRebalance:
		m.updateMember(tx, g, r, mb, p, "") // the running rebalance already has its cause
	case g.state == CompletingRebalance && !mb.matches(r.protocols):
		m.updateMember(tx, g, r, mb, p, "member changed its subscription")
	case g.state == CompletingRebalance: // the member repeats its request
		coordinator.Answer(tx, p, g.joined(mb, g.leader == mb.id))
	case g.state == Stable && g.leader == mb.id: // leaders rejoin to request a new assignment, for example after a topic has changed
		m.updateMember(tx, g, r, mb, p, "leader joined again")
	case g.state == Stable && !mb.matches(r.protocols):
		m.updateMember(tx, g, r, mb, p, "member changed its subscription")
	case g.state == Stable:
		coordinator.Answer(tx, p, g.joined(mb, false))
	default:
		refuse(kafka.ErrUnknownMemberID)
	}
}

// joined returns the answer to a JoinGroup. The member that computes the assignment gets all
// members.
func (g *classic) joined(mb *member, withMembers bool) *kmsg.JoinGroupResponse {
	resp := kmsg.NewPtrJoinGroupResponse()
	resp.MemberID = mb.id
	resp.Generation = g.generation
	resp.Protocol = g.protocol
	resp.ProtocolType = &g.protocolType
	resp.LeaderID = g.leader
	if withMembers {
		for _, o := range g.members {
			row := kmsg.NewJoinGroupResponseMember()
			row.MemberID, row.InstanceID = o.id, o.instance
			row.ProtocolMetadata = o.metadata(*g.protocol)
			resp.Members = append(resp.Members, row)
		}
	}
	return resp
}

func (m *Machine) addMember(tx *coordinator.Tx, g *classic, r *JoinRequest, id string, p *JoinPromise) {
	mb := &member{
		id: id, instance: r.InstanceID, clientID: r.ClientID, clientHost: r.ClientHost,
		rebalanceTimeout: r.rebalanceTimeout(), sessionTimeout: r.SessionTimeoutMillis,
		protocolType: r.ProtocolType, protocols: r.protocols, join: p, isNew: true,
	}
	if g.state == PreparingRebalance && g.previous == Empty {
		g.newMember = true
	}
	g.add(mb)
	// Without heartbeats the coordinator cannot detect a closed connection. Clients that retry
	// during a long rebalance leave unused members, which this timeout removes.
	m.session(tx, g, id, newMemberJoinTimeout)
	m.rebalanceOrComplete(tx, g, mb.causes("member joined", kafka.OrEmpty(r.Reason)))
}

func (m *Machine) updateMember(tx *coordinator.Tx, g *classic, r *JoinRequest, mb *member, p *JoinPromise, why string) {
	m.setMember(tx, g, r, mb, p)
	m.rebalanceOrComplete(tx, g, mb.causes(why, kafka.OrEmpty(r.Reason)))
}

// setMember updates a member from its request and keeps the promise.
func (m *Machine) setMember(tx *coordinator.Tx, g *classic, r *JoinRequest, mb *member, p *JoinPromise) {
	g.countProtocols(mb, -1)
	mb.protocols = r.protocols
	g.countProtocols(mb, 1)
	mb.rebalanceTimeout, mb.sessionTimeout = r.rebalanceTimeout(), r.SessionTimeoutMillis
	m.answerJoin(tx, g, mb, joinError(mb.id, kafka.ErrRebalanceInProgress))
	mb.join = p
	g.awaiting++
}

// answerJoin answers the member's waiting JoinGroup, if any.
func (m *Machine) answerJoin(tx *coordinator.Tx, g *classic, mb *member, resp *kmsg.JoinGroupResponse) {
	if mb.join == nil {
		return
	}
	coordinator.Answer(tx, mb.join, resp)
	mb.join = nil
	g.awaiting--
}

// replaceStatic replaces the process of a static member (KIP-345). A stable group that keeps its
// protocol does not rebalance: only the member ID changes. For other topics, see resubscribe.go.
func (m *Machine) replaceStatic(tx *coordinator.Tx, g *classic, r *JoinRequest, mb *member, id string, p *JoinPromise) {
	oldLeader, oldTopics := g.leader, g.topicsOf(mb)
	m.answerJoin(tx, g, mb, joinError(mb.id, kafka.ErrFencedInstanceID))
	m.answerSync(tx, mb, syncError(kafka.ErrFencedInstanceID))
	tx.Cancel(sessionKey(g.id, mb.id))
	delete(g.byID, mb.id)
	delete(g.pendingSync, mb.id)
	if g.leader == mb.id {
		g.leader = id
	}
	mb.id, mb.isNew = id, false // keeps the client ID and host of the first process, as Kafka does
	g.byID[id], g.static[*mb.instance] = mb, id
	m.setMember(tx, g, r, mb, p)
	m.resetSession(tx, g, mb)
	switch g.state {
	case Stable:
		if g.protocol == nil || g.selectProtocol() != *g.protocol {
			m.rebalanceOrComplete(tx, g, mb.causes("static member was replaced, which changes the protocol", kafka.OrEmpty(r.Reason)))
			return
		}
		if m.endsRollout(g, mb, oldTopics) {
			m.rebalanceOrComplete(tx, g, mb.causes(resubscribedCause, kafka.OrEmpty(r.Reason)))
			return
		}
		m.noteReturn(tx, g, mb, oldTopics)
		rec := groupRecord(g)
		if rec.Size() > m.limits().RecordMaxBytes {
			m.rebalanceOrComplete(tx, g, mb.causes("static member was replaced, which makes the group too large to store", kafka.OrEmpty(r.Reason)))
			return
		}
		tx.Append(rec)
		resp := g.joined(mb, false)
		if r.Version >= 9 { // KIP-814: the leader gets the members and does not compute an assignment
			resp = g.joined(mb, g.leader == id)
			resp.SkipAssignment = g.leader == id
		} else {
			// An older client computes an assignment if it is the leader. Reporting the previous
			// leader's ID prevents the computation.
			resp.LeaderID = oldLeader
		}
		m.answerJoin(tx, g, mb, resp)
	case CompletingRebalance:
		// The leader may have computed the assignment for the old member ID.
		m.prepareRebalance(tx, g, mb.causes("static member was replaced", kafka.OrEmpty(r.Reason)))
	default:
		m.completeIfJoined(tx, g)
	}
}
