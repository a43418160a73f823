package group

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/streams"
)

// replayStreams applies a record of a streams group.
func (m *Machine) replayStreams(kind int16, rec coordinator.Replayed) error {
	key := fieldsOf(rec.Key[2:])
	group, member := key.String(), ""
	if kind == streamsMemberKind || kind == streamsTargetKind || kind == streamsProgressKind {
		member = key.String()
	}
	if err := key.done(); err != nil {
		return fmt.Errorf("key of kind %d: %w", kind, err)
	}
	if rec.Value == nil {
		if g, ok := m.others[group].(*streamsGroup); ok && kind == streamsEpochKind {
			delete(m.others, group)
		} else if ok {
			g.drop(kind, member)
		}
		return nil
	}
	f := valueOf(rec.Value)
	apply := f.streamsValue(kind, member)
	if err := f.done(); err != nil {
		return fmt.Errorf("record of kind %d of streams group %s (%q): %w", kind, group, member, err)
	}
	apply(replayedOther(m, group, newStreamsGroup))
	return nil
}

// drop applies a tombstone other than the group's own.
func (g *streamsGroup) drop(kind int16, member string) {
	switch kind {
	case streamsMemberKind:
		delete(g.members, member)
	case streamsTargetKind:
		delete(g.targets, member)
	case streamsProgressKind:
		delete(g.progress, member)
	case streamsTargetEpochKind:
		g.targetEpoch = streamsFirstEpoch
	case streamsTopologyKind:
		g.topology = nil
	}
}

// loaded also removes the records left by an interrupted operation. They would otherwise become
// part of a later member or group with the same ID.
func (g *streamsGroup) loaded(m *Machine, tx *coordinator.Tx) bool {
	exists := g.topology != nil && g.epoch > streamsFirstEpoch
	session := m.limits().Streams(g.id).SessionTimeout
	for _, id := range sortedSet(slices.AppendSeq(slices.AppendSeq(g.memberIDs(), maps.Keys(g.targets)), maps.Keys(g.progress))) {
		if !exists || g.members[id] == nil {
			g.forget(tx, id)
			continue
		}
		g.holders.Add(g.members[id].Holder, g.progress[id])
		m.removeStreamsMemberAfter(tx, g, sessionKey(g.id, id), session, "session expired")
		m.watchTasks(tx, g, id)
	}
	if !exists {
		g.tombstones(tx)
	}
	return exists
}

// streamsValue reads a value and returns a function that applies it, if the whole value is valid.
func (f *fields) streamsValue(kind int16, member string) func(*streamsGroup) {
	if kind == streamsEpochKind {
		e := f.streamsEpoch()
		return func(g *streamsGroup) { g.streamsEpoch = e }
	}
	defer f.tags(nil)
	switch kind {
	case streamsMemberKind:
		mb := f.streamsMember(member)
		return func(g *streamsGroup) { g.members[member] = mb }
	case streamsTargetEpochKind:
		epoch := f.Int32()
		return func(g *streamsGroup) { g.targetEpoch = epoch }
	case streamsTargetKind:
		tasks := f.tasks()
		return func(g *streamsGroup) { g.targets[member] = tasks }
	case streamsProgressKind:
		p := streams.Progress{Epoch: f.Int32(), PreviousEpoch: f.Int32(), State: streams.State(f.Int8()), Assigned: f.tasks(), Revoking: f.tasks()}
		return func(g *streamsGroup) { g.progress[member] = p }
	default:
		t, err := streams.NewTopology(f.Int32(), f.subtopologies())
		f.err = cmp.Or(f.err, err)
		return func(g *streamsGroup) { g.topology = t }
	}
}

func (f *fields) streamsEpoch() (e streamsEpoch) {
	e.epoch, e.hash, e.validated = f.Int32(), f.Int64(), -1
	f.tags(func(number uint32, content *fields) {
		switch number {
		case tagValidated:
			e.validated = content.Int32()
		case tagAssignorConfigs:
			e.standbys, content.err = strconv.Atoi(cmp.Or(content.pairs()[standbysConfig], "0"))
		case tagShutdown:
			e.shutdown = content.CompactString()
		}
	})
	return e
}

func (f *fields) pairs() map[string]string {
	pairs := map[string]string{}
	f.items(func() {
		key := f.CompactString()
		pairs[key] = f.CompactString()
		f.tags(nil)
	})
	return pairs
}

func (f *fields) streamsMember(id string) *streamsMember {
	f.CompactNullableString() // group.instance.id
	mb := &streamsMember{rack: f.CompactNullableString(), clientID: f.CompactString(), clientHost: f.CompactString(),
		rebalanceTimeout: f.Int32(), topologyEpoch: f.Int32(), Holder: streams.Holder{Member: id, Process: f.CompactString()}}
	if f.Int8() >= 0 {
		mb.endpoint = &endpoint{f.CompactString(), f.Uint16()}
		f.tags(nil)
	}
	mb.tags = f.pairs()
	return mb
}

func (f *fields) tasks() streams.Tasks {
	tasks := streams.Tasks{}
	// The third array has warm-up tasks. No release writes any; read them as standby tasks.
	for _, role := range []streams.Role{streams.Active, streams.Standby, streams.Standby} {
		f.items(func() {
			subtopology, partitions := f.CompactString(), f.ints()
			epochs := make([]int32, len(partitions))
			f.tags(func(number uint32, content *fields) {
				if number == tagEpochs {
					copy(epochs, content.ints())
				}
			})
			for i, p := range partitions {
				tasks[streams.Task{Subtopology: subtopology, Partition: p, Role: role}] = epochs[i]
			}
		})
	}
	return tasks
}

func (f *fields) subtopologies() (all []streams.Subtopology) {
	f.items(func() {
		s := streams.Subtopology{SubtopologyID: f.CompactString(), SourceTopics: f.strings(), SourceTopicRegex: f.strings(),
			StateChangelogTopics: f.internalTopics(), RepartitionSinkTopics: f.strings(), RepartitionSourceTopics: f.internalTopics()}
		f.items(func() {
			g := streams.CopartitionGroup{SourceTopics: f.indexes(), SourceTopicRegex: f.indexes(), RepartitionSourceTopics: f.indexes()}
			s.CopartitionGroups = append(s.CopartitionGroups, g)
			f.tags(nil)
		})
		all = append(all, s)
		f.tags(nil)
	})
	return all
}

func (f *fields) indexes() (out []int16) {
	f.items(func() { out = append(out, f.Int16()) })
	return out
}

func (f *fields) internalTopics() (topics []kmsg.TopicInfo) {
	f.items(func() {
		t := kmsg.TopicInfo{Topic: f.CompactString(), NumPartitions: f.Int32(), ReplicationFactor: f.Int16()}
		f.items(func() {
			t.Configs = append(t.Configs, kmsg.TopicInfoConfig{Key: f.CompactString(), Value: f.CompactString()})
			f.tags(nil)
		})
		topics = append(topics, t)
		f.tags(nil)
	})
	return topics
}
