package group

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/budget"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
	"chronik/internal/coord/group/regex"
)

// ConsumerHeartbeatRequest is a ConsumerGroupHeartbeat request (KIP-848) with its client. The
// machine keeps references to the request's strings.
type ConsumerHeartbeatRequest struct {
	*kmsg.ConsumerGroupHeartbeatRequest
	ClientID    string
	ClientHost  string // in Kafka's format: "/127.0.0.1"
	By          budget.Client
	Permissions Permissions
}

// Permissions limit the topics that a regular expression can match. The zero value allows all.
type Permissions struct {
	// ACLs identifies a version of the cluster's ACLs. When it changes, the group resolves its
	// regular expressions again.
	ACLs        any
	Roles       []string // those that the member's token claims
	MayDescribe func(topic string) bool

	member string // whose permissions these are; set by the group
}

// outdatedBy reports whether a member's permissions replace the group's. Other roles do so only if
// the group's are those of the same member or of one that has left. Otherwise two members with
// different roles would cause a rebalance with each heartbeat.
func (g *consumerGroup) outdatedBy(member string, p Permissions) bool {
	old := g.permissions
	return p.ACLs != old.ACLs || !slices.Equal(p.Roles, old.Roles) && (old.member == member || g.members[old.member] == nil)
}

// owned returns the partitions that the member reports as its own; false if the request omits them.
func (r *ConsumerHeartbeatRequest) owned() (assign.Assignment, bool) {
	if r.Topics == nil {
		return nil, false
	}
	out := make(assign.Assignment, 0, len(r.Topics))
	for i := range r.Topics {
		out = append(out, assign.TopicPartitions{Topic: r.Topics[i].TopicID, Partitions: r.Topics[i].Partitions})
	}
	return normalized(out), true
}

// full reports whether the request has all fields, like a member's first request and any request
// after an error.
func (r *ConsumerHeartbeatRequest) full() bool {
	return r.RebalanceTimeoutMillis != -1 && (r.SubscribedTopicNames != nil || r.SubscribedTopicRegex != nil) && r.Topics != nil
}

// ConsumerHeartbeat adds a member to a consumer group, extends its session, moves it towards its
// target assignment, or removes it. The texts of its errors are those of Kafka.
func (m *Machine) ConsumerHeartbeat(tx *coordinator.Tx, r *ConsumerHeartbeatRequest) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	limits := m.limits()
	c := limits.Consumer(r.Group)
	if err := validateHeartbeat(r, &c); err != nil {
		return nil, err
	}
	if r.MemberEpoch < 0 {
		return m.consumerLeave(tx, r)
	}
	if err := m.admitHeartbeat(r.Group, r.MemberID, r.InstanceID, r.MemberEpoch, r.By); err != nil {
		return nil, err
	}
	g, upgrade, err := m.consumerFor(r, &limits, &c)
	if err != nil {
		return nil, err
	}
	j, err := g.memberUpdate(r)
	if err != nil {
		return nil, err
	}
	if j.next.id == "" {
		j.next.id = m.newID()
	}
	if j.old == nil && j.replaced == nil && len(g.members) >= c.MaxSize {
		return nil, kafka.ErrGroupMaxSizeReached.With("consumer group %s has its maximum of %d members", g.id, c.MaxSize)
	}
	if j.old != nil && j.old.sameMetadata(j.next) {
		j.next = j.old
	} else if err := m.validateSubscription(g, &limits, j.next); err != nil {
		return nil, err
	}
	// The request is valid. The state changes from here on, and nothing can fail.
	if upgrade != nil {
		upgrade(tx)
	}
	m.groups[g.id] = g
	if j.next.regex != "" && g.outdatedBy(j.next.id, r.Permissions) { // as in Kafka, the permissions of one member apply to the group
		g.permissions, g.stale = r.Permissions, true
		g.permissions.member = j.next.id
	}
	before, after := m.advance(tx, g, j)
	if err := m.removeUnstorable(tx, g, after, limits.RecordMaxBytes); err != nil {
		return nil, err
	}
	if before.classic != nil { // the member has switched protocols and will not send JoinGroup
		tx.Cancel(rejoinKey(g.id, after.id))
		tx.Cancel(resyncKey(g.id, after.id))
	}
	m.restartSession(tx, g, after.id, c.SessionTimeout)
	m.watchRevocation(tx, g, before, after)
	resp := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	resp.MemberID, resp.MemberEpoch = &after.id, after.epoch
	resp.HeartbeatIntervalMillis = int32(c.HeartbeatInterval.Milliseconds())
	if r.MemberEpoch == epochJoin || r.full() || !before.assigned.samePartitions(after.assigned) {
		resp.Assignment = assignmentResponse(after.assigned)
	}
	return resp, nil
}

func assignmentResponse(h epochAssignment) *kmsg.ConsumerGroupHeartbeatResponseAssignment {
	a := kmsg.NewConsumerGroupHeartbeatResponseAssignment()
	a.Topics = make([]kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic, 0, len(h))
	for i := range h {
		t := kmsg.NewConsumerGroupHeartbeatResponseAssignmentTopic()
		t.TopicID, t.Partitions = h[i].topic, h[i].partitions
		a.Topics = append(a.Topics, t)
	}
	return &a
}

// memberIDRequired is the first version in which clients create their own member IDs (KIP-1082).
const memberIDRequired = 1

var errLongMemberID = kafka.ErrInvalidRequest.With("MemberId can't be longer than %d bytes.", coordinator.NameMax)

func validateHeartbeat(r *ConsumerHeartbeatRequest, c *ConsumerLimits) error {
	empty := func(s *string) bool { return s != nil && strings.TrimSpace(*s) == "" }
	invalid := func(text string) error { return kafka.ErrInvalidRequest.With("%s", text) }
	switch {
	case r.Group == "":
		return invalid("GroupId can't be empty.")
	case empty(r.InstanceID):
		return invalid("InstanceId can't be empty.")
	case empty(r.RackID):
		return invalid("RackId can't be empty.")
	case r.MemberEpoch < epochStaticLeave:
		return invalid("MemberEpoch is invalid.")
	case r.MemberID == "" && (r.MemberEpoch != epochJoin || r.Version >= memberIDRequired):
		return invalid("MemberId can't be empty.")
	case len(r.MemberID) > coordinator.NameMax:
		return errLongMemberID
	case r.MemberEpoch == epochStaticLeave && r.InstanceID == nil:
		return invalid("InstanceId can't be null.")
	case r.MemberEpoch == epochJoin && r.RebalanceTimeoutMillis == -1:
		return invalid("RebalanceTimeoutMs must be provided in first request.")
	case r.MemberEpoch == epochJoin && (r.Topics == nil || len(r.Topics) > 0):
		return invalid("TopicPartitions must be empty when (re-)joining.")
	case r.MemberEpoch == epochJoin && r.SubscribedTopicNames == nil && r.SubscribedTopicRegex == nil:
		return invalid("Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.")
	case r.ServerAssignor != nil && !slices.Contains(c.Assignors, *r.ServerAssignor):
		return kafka.ErrUnsupportedAssignor.With("ServerAssignor %s is not supported. Supported assignors: %s.", *r.ServerAssignor,
			strings.Join(c.Assignors, ", "))
	}
	return nil
}

// consumerFor returns the group of a heartbeat, or a new group for a member that joins. If upgrade
// is not nil, upgrade replaces a classic group by g and must be called before any other change.
func (m *Machine) consumerFor(r *ConsumerHeartbeatRequest, limits *Limits, c *ConsumerLimits) (g *consumerGroup, upgrade func(*coordinator.Tx), err error) {
	if g := m.consumer(r.Group); g != nil {
		return g, nil, nil
	}
	old := m.classics[r.Group]
	switch {
	case m.groups[r.Group] != nil:
		return nil, nil, m.notOfType(r.Group, consumerType)
	case old == nil && r.MemberEpoch != epochJoin:
		return nil, nil, kafka.ErrGroupIDNotFound.With("Consumer group %s not found.", r.Group)
	case old == nil:
		return newConsumerGroup(r.Group), nil, nil
	case r.MemberEpoch != epochJoin:
		return nil, nil, kafka.ErrGroupIDNotFound.With("Group %s is not a consumer group.", r.Group)
	}
	return m.upgraded(old, limits, c)
}

// memberUpdate is the change of a member that a request asks for, without its assignment.
type memberUpdate struct {
	old      *consumerMember // nil for a new member
	replaced *consumerMember // the static member that next replaces
	next     *consumerMember
	owned    assign.Assignment
	known    bool // false if the request does not report owned partitions
	reason   string
}

// memberUpdate returns the change that a heartbeat asks for, without applying the change.
func (g *consumerGroup) memberUpdate(r *ConsumerHeartbeatRequest) (j memberUpdate, err error) {
	j.owned, j.known = r.owned()
	switch {
	case r.MemberEpoch != epochJoin:
		j.old, err = g.find(r.MemberID, r.InstanceID)
	case r.InstanceID == nil:
		j.old = g.members[r.MemberID]
	default:
		j.old, j.replaced, err = g.staticFor(r)
	}
	if err != nil {
		return memberUpdate{}, err
	}
	if j.old != nil {
		if err := g.validateEpoch(j.old, r.MemberEpoch, j.owned, j.known); err != nil {
			return memberUpdate{}, err
		}
	}
	next := j.base(r.MemberID)
	next.instance = cmp.Or(r.InstanceID, next.instance)
	next.rack = cmp.Or(r.RackID, next.rack)
	next.assignor = cmp.Or(r.ServerAssignor, next.assignor)
	if r.RebalanceTimeoutMillis != -1 {
		next.rebalanceTimeout = r.RebalanceTimeoutMillis
	}
	if r.SubscribedTopicNames != nil {
		next.topics = g.internTopics(lists.Set(r.SubscribedTopicNames))
	}
	if r.SubscribedTopicRegex != nil {
		next.regex = *r.SubscribedTopicRegex
	}
	next.clientID, next.clientHost, next.classic = r.ClientID, r.ClientHost, nil
	j.next = &next
	return j, nil
}

// staticFor looks up the member that has the group.instance.id of a join request. It is returned as
// same if it sent the request itself, and as replaced if the sender is a new process that takes its
// place.
func (g *consumerGroup) staticFor(r *ConsumerHeartbeatRequest) (same, replaced *consumerMember, err error) {
	current := g.members[g.static[*r.InstanceID]]
	switch {
	case current == nil:
		return g.members[r.MemberID], nil, nil
	case current.id == r.MemberID:
		// The same process joins again, after a lost answer or after it was fenced. Kafka up to 4.2
		// refuses such a join until the session has expired.
		return current, nil, nil
	case current.classic == nil && !current.away():
		return nil, nil, kafka.ErrUnreleasedInstanceID.With("Static member %s with instance id %s cannot join the group because the instance id "+
			"is owned by %s member.", r.MemberID, *r.InstanceID, current.id)
	}
	return nil, current, nil
}

// validateEpoch fences a member with an unexpected epoch. The previous epoch is valid if the member
// owns only assigned partitions: then the answer with the new epoch was lost.
func (g *consumerGroup) validateEpoch(mb *consumerMember, epoch int32, owned assign.Assignment, known bool) error {
	const fenced = "The member must abandon all its partitions and rejoin."
	switch {
	case mb.state == memberUnknown && (!known || len(owned) > 0):
		return kafka.ErrFencedMemberEpoch.With("The consumer group member is in an unknown state. %s", fenced)
	case epoch == epochJoin:
		return nil
	case epoch > mb.epoch:
		return kafka.ErrFencedMemberEpoch.With("The consumer group member has a greater member epoch (%d) than the one known by the group "+
			"coordinator (%d). %s", epoch, mb.epoch, fenced)
	case epoch < mb.epoch && (epoch != mb.previousEpoch || !known || !mb.assigned.covers(owned)):
		return kafka.ErrFencedMemberEpoch.With("The consumer group member has a smaller member epoch (%d) than the one known by the group "+
			"coordinator (%d). %s", epoch, mb.epoch, fenced)
	}
	return nil
}

// validateSubscription checks that a subscription can be resolved and stored.
func (m *Machine) validateSubscription(g *consumerGroup, limits *Limits, next *consumerMember) error {
	if _, known := g.regexes[next.regex]; next.regex != "" && !known {
		if err := regex.Validate(next.regex); err != nil {
			return err
		}
	}
	if size := memberRecord(g.id, next).Size(); size > limits.RecordMaxBytes {
		return kafka.ErrInvalidRequest.With("the subscription of member %s of group %s has %d bytes, the maximum is %d: subscribe to fewer topics or use a "+
			"regular expression", next.id, g.id, size, limits.RecordMaxBytes)
	}
	return nil
}

// consumerLeave removes a member. A static member can leave temporarily: it keeps its assignment
// for the next process with its group.instance.id until the session expires.
func (m *Machine) consumerLeave(tx *coordinator.Tx, r *ConsumerHeartbeatRequest) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	g := m.consumer(r.Group)
	if g == nil {
		return nil, m.notOfType(r.Group, consumerType)
	}
	mb, err := g.find(r.MemberID, r.InstanceID)
	if err != nil {
		return nil, err
	}
	if r.MemberEpoch == epochStaticLeave {
		away := *mb
		away.epoch, away.pending = epochStaticLeave, nil
		away.assigned = assignedIn(0, mb.assigned.partitions()) // the member's successor starts at epoch 0 and must be able to commit
		g.put(&away)
		tx.Append(assignmentRecord(g.id, &away))
		tx.Cancel(revokeKey(g.id, mb.id))
	} else {
		m.removeMembers(tx, g, []string{mb.id}, causeLeft, "")
	}
	resp := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	resp.MemberID, resp.MemberEpoch = &mb.id, r.MemberEpoch
	return resp, nil
}

// removeUnstorable removes a member whose target assignment is too large for a record, and returns
// the error for its client. For any other member it returns nil.
func (m *Machine) removeUnstorable(tx *coordinator.Tx, g *consumerGroup, mb *consumerMember, recordMax int) error {
	size := g.unstorable[mb.id]
	if size == 0 {
		return nil
	}
	m.removeMembers(tx, g, []string{mb.id}, "assignment is too large to store", "it exceeds max.message.bytes of __consumer_offsets")
	return kafka.ErrInvalidRequest.With("the assignment of member %s of group %s needs a record of %d bytes, the maximum is %d: subscribe to fewer topics, "+
		"or increase max.message.bytes of __consumer_offsets", mb.id, g.id, size, recordMax)
}

// watchRevocation sets the rebalance timeout for a member that has to revoke partitions.
func (m *Machine) watchRevocation(tx *coordinator.Tx, g *consumerGroup, before, after *consumerMember) {
	switch {
	case after.classic != nil, before.sameAssignment(after):
	case after.state != memberUnrevoked:
		tx.Cancel(revokeKey(g.id, after.id))
	default:
		m.removeAfter(tx, g, revokeKey(g.id, after.id), millis(after.rebalanceTimeout), "member did not revoke partitions in time",
			func() bool { return g.members[after.id].epoch == after.epoch })
	}
}
