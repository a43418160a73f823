package group

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/streams"
)

func (g *streamsGroup) replay(key recordKey, f *fields) {
	var tagged func(number uint32, content *fields)
	switch key.kind {
	case streamsEpochKind:
		g.epoch, g.streamsInputs, g.shutdown = f.Int32(), streamsInputs{hash: f.Int64(), validated: -1}, ""
		tagged = g.readEpochTag
	case streamsMemberKind:
		g.setMember(key.name, f.streamsMember(key.name))
	case streamsTargetKind:
		g.targets[key.name] = f.tasks()
	case streamsProgressKind:
		g.progress[key.name] = streams.Progress{Epoch: f.Int32(), PreviousEpoch: f.Int32(), State: streams.State(f.Int8()), Assigned: f.tasks(), Revoking: f.tasks()}
	case streamsTopologyKind:
		t, err := streams.NewTopology(f.Int32(), f.subtopologies())
		g.topology, f.err = t, cmp.Or(f.err, err)
	}
	f.tags(tagged)
}

func (g *streamsGroup) readEpochTag(number uint32, content *fields) {
	switch number {
	case tagValidated:
		g.validated = content.Int32()
	case tagAssignorConfigs:
		g.standbys, content.err = strconv.Atoi(cmp.Or(content.pairs()[standbysConfig], "0"))
	case tagShutdown:
		g.shutdown = content.CompactString()
	}
}

func (g *streamsGroup) replayTombstone(key recordKey) {
	switch key.kind {
	case streamsMemberKind:
		g.deleteMember(key.name)
	case streamsTargetKind:
		delete(g.targets, key.name)
	case streamsProgressKind:
		delete(g.progress, key.name)
	case streamsTopologyKind:
		g.topology = nil
	}
}

// loaded also removes the records left by an interrupted operation. They would otherwise become
// part of a later member or group with the same ID.
func (g *streamsGroup) loaded(m *Machine, tx *coordinator.Tx) bool {
	exists := g.topology != nil && g.epoch > streamsFirstEpoch
	session := m.limits().Streams(g.id).SessionTimeout
	for _, id := range sortedSet(slices.AppendSeq(slices.AppendSeq(slices.Clone(g.order), maps.Keys(g.targets)), maps.Keys(g.progress))) {
		if !exists || g.members[id] == nil {
			g.memberTombstones(tx, id)
			g.remove(id)
			continue
		}
		g.holders.Add(g.members[id].Holder, g.progress[id])
		m.restartSession(tx, g, id, session)
		m.watchTasks(tx, g, id)
	}
	if !exists {
		g.tombstones(tx)
	}
	return exists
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
