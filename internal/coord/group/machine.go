package group

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/budget"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	logs "chronik/internal/cluster/bounds"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/regex"
	"chronik/internal/coord/share"
)

// Limits are the configuration of groups. They may change at any time.
type Limits struct {
	MinSessionTimeout     time.Duration
	MaxSessionTimeout     time.Duration
	InitialRebalanceDelay time.Duration
	MaxSize               int // the maximum number of members in a group
	// OffsetsRetention is how long unused offsets outlive their topic's retention; negative means
	// unlimited.
	OffsetsRetention      time.Duration
	OffsetsRetentionCheck time.Duration // interval between checks; 0 disables the checks
	OffsetMetadataMax     int           // size limit of a committed offset's metadata, in UTF-16 code units
	RecordMaxBytes        int           // size limit of one record, from max.message.bytes of __consumer_offsets
	// Departures is true if the cluster has compat.Departures.
	Departures bool
	// Successor is metadata.Image.ClientsMayBeAhead: clients may have joined groups elsewhere.
	Successor bool
	// Follows is true in a standby, and during a restore.
	Follows bool
	// Marks is true if the cluster has compat.MarkedOffsets.
	Marks bool
	// LastingMoves is true if the cluster has compat.LastingMoves.
	LastingMoves bool
	// Lowers is true if the cluster has compat.LoweredOffsets.
	Lowers bool
	// Beyond reports whether an offset is certainly beyond the end of a partition's log. A nil
	// function counts as always false.
	Beyond func(kafka.TopicPartition, kafka.Offset) bool
	// DataRetention returns how long a topic keeps its records: negative if unlimited, 0 if the
	// topic does not exist.
	DataRetention func(topic string) time.Duration
	// MaxIdle returns how long a group without members and commits keeps its offsets in a topic;
	// negative if unlimited. A nil function counts as unlimited.
	MaxIdle func(topic string) time.Duration
	// SparesIdle is true if MaxIdle is the default, which applies only where idle groups pile up.
	SparesIdle bool
	// HasRecord reports whether a partition may have the record at an offset. A nil function counts
	// as always false.
	HasRecord func(kafka.TopicPartition, kafka.Offset) bool
	// Consumer returns the limits of a consumer group (KIP-848).
	Consumer func(group string) ConsumerLimits
	// Streams returns the limits of a streams group (KIP-1071).
	Streams func(group string) config.StreamsGroups
	// Share returns the limits of a share group (KIP-932).
	Share func(group string) ShareLimits
}

// ConsumerLimits are the configuration of one consumer group, including the group's overrides.
type ConsumerLimits struct {
	SessionTimeout    time.Duration
	HeartbeatInterval time.Duration
	MaxSize           int      // the maximum number of members in a group
	Assignors         []string // the assignors that members may choose; the first is the default
	MigrationPolicy   string   // bidirectional, upgrade, downgrade or disabled
}

// Machine has the groups of one partition of __consumer_offsets. It is a coordinator.Machine,
// without a clock, goroutines or I/O.
type Machine struct {
	limits func() Limits
	newID  func() string // returns the random part of a member ID
	logger *slog.Logger
	loaded func() // called after the replay; may be nil
	topics func() Topics
	remind func([]share.Key) // notifies leaders of pending dead letters; may be nil
	// deadLetterTopic returns the topic in which a share group's retry position must not be
	// deleted, or "". It may be nil.
	deadLetterTopic func(queue string) string
	// survey asks the partition leaders for a share group's backlogs, and passes them to
	// Machine.help. It may be nil.
	survey func(group string, shares []ShareView)
	// askEpochEnds asks partition leaders, and passes their answers to Machine.checked. It may be
	// nil, and must not block.
	askEpochEnds func([]logs.EpochQuery)
	// askBounds asks partition leaders, and runs an operation with their answers; likewise.
	askBounds func([]kafka.TopicPartition, boundsFound)
	// paused reports whether the metadata has a pause of the group. It may be nil.
	paused func(group string) bool
	// displaced notes a [Displaced]. It may be nil.
	displaced func(group string)
	// announce adds a reset to the timeline. It may be nil, and must not block.
	announce func(group, what string)
	shard    int32 // the partition of __consumer_offsets
	// An ID is in only one of classics and groups, except during a replay: offsets imply a classic
	// group, and a migration can leave the records of both types. Loaded decides which one stays.
	classics      map[string]*classic
	groups        map[string]heartbeatGroup
	patterns      *regex.Cache
	offsets       map[string]*groupOffsets
	newPartitions newPartitions
	quiet         map[string]map[string]*quietTopic // by group and topic
	attendance    attendance
	checks        checks
	txns          transactions
	history       history
	departures    map[string]Departure // of the groups whose last member has failed
	closing       []*Closing
	withheld      map[string]*withholding
	unjoined      unjoinedGroups
	ledger        ledger
	watched       map[string]bool // the share groups that may have pending dead letters
}

// New returns an empty machine. topics returns the current topics; newID returns the random part of
// a member ID.
func New(limits func() Limits, topics func() Topics, newID func() string, logger *slog.Logger) *Machine {
	return &Machine{
		limits: limits, topics: topics, newID: newID, logger: logger,
		classics: make(map[string]*classic), groups: make(map[string]heartbeatGroup), patterns: regex.NewCache(),
		offsets: make(map[string]*groupOffsets), history: history{groups: make(map[string][]Rebalance)},
		newPartitions: newPartitions{pending: make(map[string]int32), mark: kafka.NoOffset},
		txns:          newTransactions(),
		ledger:        newLedger(),
	}
}

// Loaded starts the sessions of all members, as their last heartbeats are not in the log.
func (m *Machine) Loaded(tx *coordinator.Tx) {
	for _, id := range m.groupIDs() {
		m.ledger.touch(id)
	}
	maps.DeleteFunc(m.classics, func(id string, g *classic) bool { return g.implied && m.offsets[id] == nil })
	for _, id := range slices.Sorted(maps.Keys(m.groups)) {
		if m.groups[id].loaded(m, tx) {
			delete(m.classics, id) // the group was created only to hold offsets
			shrink(m.groups[id])
		} else {
			delete(m.groups, id)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(m.classics)) {
		g := m.classics[id]
		for _, mb := range g.members {
			m.resetSession(tx, g, mb)
		}
		switch {
		case len(g.members) > m.limits().MaxSize:
			m.prepareRebalance(tx, g, Rebalance{Cause: "group exceeds group.max.size"})
		case g.needsRebalance && len(g.members) > 0:
			m.resumeRebalance(tx, g)
		}
	}
	m.loadDepartures(tx)
	m.loadWithheld(tx)
	m.loadStarts(tx)
	m.checkSoon(tx)
	m.scheduleExpiry(tx)
	if m.loaded != nil {
		m.loaded()
	}
	m.logger.Debug("groups loaded", "classic", len(m.classics), "other", len(m.groups), "groupsWithOffsets", len(m.offsets))
}

// Unloaded fails the waiting JoinGroup and SyncGroup requests, and frees the groups' budget.
func (m *Machine) Unloaded(err error) {
	m.ledger.budget.Add(-m.ledger.groups, -m.ledger.bytes)
	m.ledger.memberBytes.Add(-m.ledger.ownMemberBytes)
	m.ledger.large.forget(&m.ledger)
	for _, g := range m.classics {
		for _, mb := range g.members {
			if mb.join != nil {
				mb.join.Fail(err)
			}
			if mb.sync != nil {
				mb.sync.Fail(err)
			}
		}
	}
}

// create adds an empty classic group. It writes no record.
func (m *Machine) create(id string, now int64) *classic {
	g := newClassic(m.ledger.touch(id).id, now)
	m.classics[g.id] = g
	return g
}

// The answers to JoinGroup and SyncGroup wait for the other members.
type (
	JoinPromise = coordinator.Promise[*kmsg.JoinGroupResponse]
	SyncPromise = coordinator.Promise[*kmsg.SyncGroupResponse]
)

func (m *Machine) debug(g *classic, msg string, args ...any) { m.log(slog.LevelDebug, g, msg, args) }

func (m *Machine) info(g *classic, msg string, args ...any) { m.log(slog.LevelInfo, g, msg, args) }

func (m *Machine) log(level slog.Level, g *classic, msg string, args []any) {
	ctx := context.Background()
	if m.logger.Enabled(ctx, level) {
		m.logger.Log(ctx, level, msg, append([]any{"group", g.id, "state", g.state.String(), "generation", g.generation}, args...)...)
	}
}

// groupIDs returns the IDs of all groups, sorted.
func (m *Machine) groupIDs() []string {
	ids := slices.AppendSeq(slices.Collect(maps.Keys(m.classics)), maps.Keys(m.groups))
	slices.Sort(ids)
	return ids
}

// anyGroup is a group of any type.
type anyGroup interface {
	// expiryBase returns the time at which a committed offset became unused, in milliseconds; false
	// if the offset cannot expire now.
	expiryBase(c *committed) (since int64, ok bool)
	// subscribesTo reports whether a member subscribes to the topic, or might do so.
	subscribesTo(topic string) bool
	// removable reports whether the group can be removed once it has no offsets.
	removable() bool
	summary() summary
	// view returns the group with its members, without offsets and past rebalances.
	view(m *Machine, now time.Time) View
	// tombstones removes a group without members from the log, and cancels its timers.
	tombstones(tx *coordinator.Tx)
}

// summary has the fields of a group that listings show.
type summary struct {
	groupType, protocolType, state string
	members                        int
}

// groupOf returns a group of any type; nil if it does not exist.
func (m *Machine) groupOf(id string) anyGroup {
	if g := m.classics[id]; g != nil {
		return g
	}
	return m.groups[id]
}

// consumer returns a group of the consumer protocol, or nil.
func (m *Machine) consumer(id string) *consumerGroup {
	g, _ := m.groups[id].(*consumerGroup)
	return g
}

// notOfType returns the error for an ID that has no group of the type.
func (m *Machine) notOfType(id, groupType string) *kafka.Error {
	if m.groupOf(id) != nil {
		return kafka.ErrGroupIDNotFound.With("Group %s is not a %s group.", id, groupType)
	}
	return kafka.ErrGroupIDNotFound.With("Group %s not found.", id)
}

// admitHeartbeat calls admitJoin for a member that joins. It makes another member join again if its
// group has not been formed since a restore or promotion, which bring back only offsets. On Kafka's
// answer for an unknown group, GROUP_ID_NOT_FOUND, Java and librdkafka consumers stop for good.
func (m *Machine) admitHeartbeat(id, member string, instance *string, memberEpoch int32, by budget.Client) error {
	if memberEpoch == epochJoin {
		return m.admitJoin(id, member, instance, by)
	}
	if memberEpoch > epochJoin && m.groups[id] == nil && m.limits().Successor {
		return kafka.ErrUnknownMemberID.With("the cluster was restored, promoted or recovered: join group %s again", id)
	}
	return nil
}

// Delete removes an empty group with its offsets.
func (m *Machine) Delete(tx *coordinator.Tx, id string) error {
	g := m.groupOf(id)
	if g == nil {
		return kafka.ErrGroupIDNotFound.With("group %s not found", id)
	}
	if s := g.summary(); s.state != stateEmpty {
		return kafka.ErrNonEmptyGroup.With("group %s has %d members", id, s.members)
	}
	if err := m.checkRetries(id, func(string) bool { return true }); err != nil {
		return err
	}
	m.deleteOffsets(tx, id, func(string, *committed) bool { return true })
	m.removeGroup(tx, id)
	m.logger.Debug("group deleted", "group", id)
	return nil
}

// removeGroup removes a group without members. Its offsets stay.
func (m *Machine) removeGroup(tx *coordinator.Tx, id string) {
	m.endWithholding(tx, id)
	m.groupOf(id).tombstones(tx)
	delete(m.classics, id)
	delete(m.groups, id)
	m.history.forget(id)
	m.forgetDeparture(tx, id)
}
