package group

import (
	"context"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/coordinator"
)

// Operation is an operator's request about a pause or a reset. With only Group, it asks for the
// group's Status. Repeating it changes nothing more.
type Operation struct {
	Group []byte // not a string, because JSON would replace invalid UTF-8
	// Starts are offsets for partitions that have none; see Status.Uncommitted.
	Starts []Position
	// Oldest are the starts of logs. Lower offsets of a paused group are moved there.
	Oldest []Position
	DryRun bool // write neither Starts nor Oldest; not for a Reset
	Reset  *Reset
	// ResetID asks only for the state of an earlier reset.
	ResetID string
}

// Status is what a pause or a reset needs to know about a group.
type Status struct {
	Type    string
	Members int
	Paused  bool
	Unfit   string // why partitions cannot be withheld from the group; "" if they can
	Runs    string // why the group runs although it is paused; "" if it is not known to
	// Unjoined has the commits to a group without members; nil if there were none lately.
	Unjoined *Unjoined
	// Rejoins is true if members use the classic protocol, in which any change can make them give
	// up all their partitions for a moment.
	Rejoins bool
	Topics  []string // those that the members subscribe to, or else those with committed offsets
	// Awaiting has the topics with offsets of a group that never had members, and so has no Topics.
	Awaiting []string
	// Uncommitted are the partitions of Topics without a committed offset.
	Uncommitted []kafka.TopicPartition
	Holders     []Holder    // the members that may own any partition
	Reset       *ResetState // nil unless the group knows the reset that the operation names
	Overtaken   []Overtaken // the offsets that Operation.Oldest has moved, or would move
	Waiting     *Waiting    // nil unless a reset is in progress, which keeps out any other
	// Skipped has the committed offsets that follow a record which the partition's last move has
	// given up.
	Skipped []Position
}

// Waiting describes a reset in progress.
type Waiting struct {
	Holders []Holder      // the members that it waits for; without any, it waits for a transaction
	Left    time.Duration // until its timeout
}

// Operate runs an operation, and returns the status after it.
func (m *Machine) Operate(tx *coordinator.Tx, op *Operation) (Status, error) {
	id := string(op.Group)
	if m.groupOf(id) == nil {
		return Status{}, kafka.ErrGroupIDNotFound.With("group %s not found", id)
	}
	resetID := op.ResetID
	if op.Reset != nil {
		resetID = op.Reset.ID
	}
	m.followPause(tx, id)
	if (op.Reset != nil || len(op.Starts) > 0 && !op.DryRun) && m.resetState(id, resetID) == nil {
		if err := m.checkOperation(id, op); err != nil {
			return Status{}, err
		}
		w := m.withholdingOf(id)
		m.addStarts(tx, w, op.Starts)
		if op.Reset != nil {
			m.beginReset(tx, w, op.Reset)
		}
		m.save(tx, w)
	}
	if resetID != "" {
		return Status{Reset: m.resetState(id, resetID)}, nil
	}
	status := m.status(id)
	status.Runs = m.running(id).Why(tx.Now)
	status.Unjoined = m.unjoinedOf(id, tx.Now)
	if w := m.withheld[id]; w != nil && w.reset.waits() {
		status.Waiting = &Waiting{Holders: m.holders(w, w.reset.moves), Left: w.reset.left(tx.Now)}
	}
	for _, lm := range m.lastMovesOf(id) {
		if lm.Forward() && lm.Sequel == SequelNone {
			status.Skipped = append(status.Skipped, Position{lm.Partition, lm.To})
		}
	}
	status.Overtaken = m.overtaken(id, op.Oldest)
	if !op.DryRun {
		m.moveOvertaken(tx, id, status.Overtaken)
	}
	return status, nil
}

func (m *Machine) checkOperation(id string, op *Operation) error {
	if err := m.checkHasOffsets(id); err != nil {
		return err
	}
	r := op.Reset
	if r == nil {
		return m.checkPositions(op.Starts)
	}
	inOrder := func(a, b Position) int { return a.Partition.Compare(b.Partition) }
	switch w := m.withheld[id]; {
	case r.ID == "" || len(r.To) == 0 || r.Skip && len(r.To) > 1 || !slices.IsSortedFunc(r.To, inOrder):
		return kafka.ErrInvalidRequest.With("malformed reset of group %s", id)
	case w != nil && w.reset.waits():
		return kafka.ErrRebalanceInProgress.With("another reset or skip of group %s is in progress", id)
	}
	return m.checkPositions(slices.Concat(op.Starts, r.To))
}

// checkPositions ensures that the record can hold the positions, and that this node knows their
// topics, which may be new.
func (m *Machine) checkPositions(all []Position) error {
	// After a reset, the record has each partition three times, and names members.
	if limit := m.limits().RecordMaxBytes / (4 * positionBytes); len(all) > limit {
		return kafka.ErrInvalidRequest.With("cannot change more than %d offsets of a running group at once", limit)
	}
	topics := m.topics()
	for _, p := range all {
		if _, known := topics.ByID(p.Partition.Topic); !known {
			return kafka.ErrUnknownTopicID.With("the coordinator has no topic with the ID %v", p.Partition.Topic)
		}
	}
	return nil
}

func (m *Machine) resetState(group, resetID string) *ResetState {
	w := m.withheld[group]
	if w == nil || w.reset == nil || w.reset.ID != resetID {
		return nil
	}
	state := w.reset.state
	state.To = w.reset.To
	if w.reset.waits() {
		state.Holders = m.holders(w, w.reset.moves)
	}
	return &state
}

// unfit returns why partitions cannot be withheld from a group; "" if they can.
func (m *Machine) unfit(id string) string {
	switch g := m.groupOf(id).(type) {
	case *classic:
		return g.unfit()
	case *streamsGroup:
		return streamsUnfit
	}
	return ""
}

func (m *Machine) status(id string) Status {
	summary := m.groupOf(id).summary()
	s := Status{Type: summary.groupType, Members: summary.members, Unfit: m.unfit(id)}
	switch g := m.groupOf(id).(type) {
	case *classic:
		s.Rejoins = len(g.members) > 0
		if len(g.members) == 0 && m.wasStreams(g) {
			s.Unfit = streamsUnfit
		}
		s.Topics = slices.AppendSeq(g.joiningTopics(), maps.Keys(g.subscribed))
	case *consumerGroup:
		s.Rejoins = g.classicMembers() > 0
		s.Topics = g.subscribedTopics()
	}
	if s.Members == 0 {
		all := m.topicsOf(id)
		s.Topics = lists.Filter(all, func(topic string) bool { return m.reads(id, topic) })
		s.Awaiting = lists.Without(all, s.Topics)
	}
	slices.Sort(s.Topics)
	topics := m.topics()
	for _, name := range s.Topics {
		topic, _ := topics.ID(name)
		for p := range topics.Partitions(name) {
			tp := kafka.TopicPartition{Topic: topic, Partition: p}
			if _, has := m.committedAt(id, tp); !has {
				s.Uncommitted = append(s.Uncommitted, tp)
			}
		}
	}
	w := m.withheld[id]
	s.Paused = w != nil && w.paused
	if !s.Paused { // this node's metadata may not have the pause yet, and nothing is withheld
		w = &withholding{group: id, unfit: "not paused"}
	}
	s.Holders = m.holders(w, func(kafka.TopicPartition) bool { return true })
	return s
}

var operateRPC = peer.RPC[*Operation, *Status]{
	Method: peer.OperateGroup, Malformed: kafka.ErrInvalidRequest,
	Request: peer.JSON[Operation](), Response: peer.JSON[Status](),
}

func (s *Service) serveOperations() {
	if s.opts.Peers != nil {
		operateRPC.Handle(s.opts.Peers, func(ctx context.Context, _ peer.Identity, op *Operation) (*Status, error) {
			return s.operateHere(ctx, op)
		})
	}
}

// Operate runs Machine.Operate at the group's coordinator, which may be another node. After an
// error that is not the coordinator's refusal, the operation may have run or not.
func (s *Service) Operate(ctx context.Context, op *Operation) (*Status, error) {
	if !s.opts.Store.Image().Has(compat.RunningMoves) {
		return nil, kafka.ErrUnsupportedVersion.With("pausing a group, and moving it while it runs, needs "+
			"cluster level %d: run `chronik cluster upgrade`", compat.RunningMoves.Level)
	}
	switch leader := s.LeaderOf(string(op.Group)); {
	case leader == kafka.NoLeader:
		return nil, kafka.ErrCoordinatorNotAvailable
	case leader == s.opts.NodeID || s.opts.Peers == nil:
		return s.operateHere(ctx, op)
	default:
		return operateRPC.Call(ctx, s.opts.Peers, leader, op)
	}
}

// announceWait bounds the wait for the controller, without which the timeline lacks a reset.
const announceWait = time.Minute

// announce adds a reset to the cluster's timeline. It does not block.
func (s *Service) announce(group, what string) {
	s.running.Go(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, announceWait)
		defer cancel()
		if err := s.opts.Store.SetConfig(ctx, metadata.AnnounceReset(group, what), false); err != nil {
			s.opts.Logger.Warn("cannot add a reset of offsets to the timeline", "group", group, "error", err)
		}
	})
}

func (s *Service) operateHere(ctx context.Context, op *Operation) (*Status, error) {
	status, err := named(s, string(op.Group), func(m *Machine, tx *coordinator.Tx) (Status, error) {
		return m.Operate(tx, op)
	}).Wait(ctx)
	return &status, err
}
