package metadata

import (
	"maps"
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/metadata/tree"
)

// deletedLength is the number of deleted topics whose IDs an image remembers.
const deletedLength = 256

// historyLength is the number of changes in a partition's history.
const historyLength = 8

// Apply returns the image after the entry at an offset, and the entry's events in order. It cannot
// fail: a record about something that does not exist is ignored, on every node alike. The entry
// must come from DecodeEntry or from the controller. A nil entry changes only the offset.
func (img *Image) Apply(offset Offset, e *pb.Entry) (*Image, []Event) {
	next := *img
	next.offset = offset
	f := fold{img: &next, time: timeOf(e.GetTimeMs())}
	for _, r := range e.GetRecords() {
		f.record(r)
	}
	if next.level != img.level || !tree.Same(next.brokers, img.brokers) || !next.SameConfigs(img) {
		next.findMinInsync()
	}
	if f.listsMayEnd {
		next.endLists()
	}
	if !next.erasures.same(&img.erasures) {
		f.events = append(f.events, ErasuresChanged{EventMeta{Offset: offset, Reason: "erasures changed", Time: f.time}})
	}
	return &next, f.events
}

// fold is the state of one Apply. It may change img until Apply returns.
type fold struct {
	img    *Image
	time   time.Time
	events []Event
	common common

	listsMayEnd bool // see Image.endLists
}

func (f *fold) record(r *pb.Record) {
	meta := EventMeta{Offset: f.img.offset, Reason: r.GetReason(), Time: f.time}
	switch k := r.GetKind().(type) {
	case *pb.Record_ClusterFormed:
		f.clusterFormed(meta, k.ClusterFormed)
	case *pb.Record_VotersChanged:
		f.img.voters = votersOf(k.VotersChanged.GetVoters())
		f.events = append(f.events, VotersChanged{meta, f.img.voters})
	case *pb.Record_TopicCreated:
		f.topicCreated(meta, k.TopicCreated)
	case *pb.Record_TopicDeleted:
		f.topicDeleted(meta, kafka.TopicID(k.TopicDeleted.GetId()))
	case *pb.Record_PartitionChanged:
		f.partitionChanged(meta, k.PartitionChanged)
	case *pb.Record_LogReported:
		f.logReported(k.LogReported)
	case *pb.Record_RecordsDeleted:
		f.recordsDeleted(k.RecordsDeleted)
	case *pb.Record_BrokerAbsent:
		f.brokerAbsent(k.BrokerAbsent)
	case *pb.Record_LeaderEpochsRaised:
		f.leaderEpochsRaised(meta, k.LeaderEpochsRaised)
	case *pb.Record_ConfigChanged:
		f.configChanged(meta, k.ConfigChanged)
	case *pb.Record_BrokerRegistered:
		f.brokerRegistered(meta, k.BrokerRegistered)
	case *pb.Record_BrokerFencing:
		f.brokerFencing(meta, k.BrokerFencing)
	case *pb.Record_BrokerRemoved:
		id := kafka.BrokerID(k.BrokerRemoved.GetId())
		if f.img.Broker(id) != nil {
			f.img.brokers = tree.Without(f.img.brokers, id)
			f.events = append(f.events, BrokerRemoved{meta, id})
		}
	case *pb.Record_LevelRaised:
		f.levelRaised(meta, k.LevelRaised)
	case *pb.Record_ProducerIdsAllocated:
		f.img.nextProducerID = max(f.img.nextProducerID, kafka.ProducerID(k.ProducerIdsAllocated.GetNext()))
	case *pb.Record_AclsChanged:
		f.aclsChanged(k.AclsChanged)
	case *pb.Record_ScramCredentialChanged:
		f.scramCredentialChanged(k.ScramCredentialChanged)
	case *pb.Record_TokenChanged:
		f.img.tokens.set(tokenOf(k.TokenChanged))
	case *pb.Record_TokenRemoved:
		f.img.tokens.remove(k.TokenRemoved.GetId())
	case *pb.Record_QuotaChanged:
		f.quotaChanged(k.QuotaChanged)
	case *pb.Record_TierChanged:
		f.tierChanged(meta, k.TierChanged)
	case *pb.Record_TierForgotten:
		f.img.forgetDropped(kafka.TopicID(k.TierForgotten.GetTopicId()))
		f.listsMayEnd = true
	case *pb.Record_ErasuresChanged:
		f.erasuresChanged(k.ErasuresChanged)
	case *pb.Record_TierDropped:
		f.tierDropped(k.TierDropped)
	case *pb.Record_BucketClaimed:
		f.bucketClaimed(k.BucketClaimed)
	case *pb.Record_SecretCreated:
		if f.img.secret == nil {
			f.img.secret = slices.Clone(k.SecretCreated.GetSecret())
		}
	default:
		f.linkRecord(meta, r)
	}
}

// clusterFormed applies a cluster's first record. It registers each voter as a fenced broker, so
// that defaults and placement fit the cluster's full size even before all nodes have started.
func (f *fold) clusterFormed(meta EventMeta, m *pb.ClusterFormed) {
	f.img.clusterID = m.GetClusterId()
	f.img.level = compat.Level(m.GetLevel())
	f.img.formationLevel = f.img.level
	f.img.formation = votersOf(m.GetVoters())
	f.firstUsers(m)
	f.img.voters = f.img.formation
	for _, v := range f.img.formation {
		b := &Broker{ID: v.ID, Directory: v.Directory, ClusterAddress: v.Address, Fenced: true, Since: f.time,
			StateOffset: f.img.offset, Reason: meta.Reason}
		f.img.brokers = tree.With(f.img.brokers, b.ID, b)
		f.events = append(f.events, BrokerRegistered{meta, b})
	}
}

func (f *fold) levelRaised(meta EventMeta, m *pb.LevelRaised) {
	if compat.Level(m.GetLevel()) <= f.img.level {
		return
	}
	f.img.level = compat.Level(m.GetLevel())
	for _, r := range m.GetBrokers() {
		if old := f.img.Broker(kafka.BrokerID(r.GetId())); old != nil {
			b := *old
			b.Release = releaseOf(r.GetRelease())
			f.img.brokers = tree.With(f.img.brokers, b.ID, &b)
		}
	}
	f.events = append(f.events, LevelRaised{meta, f.img.level})
}

func (f *fold) topicCreated(meta EventMeta, m *pb.TopicCreated) {
	topic := &Topic{
		Name:         m.GetName(),
		ID:           kafka.TopicID(m.GetId()),
		Internal:     m.GetInternal(),
		Config:       ConfigOf(m.GetConfig()),
		ConfigOffset: f.img.offset,
		ForkOf:       forkOf(m.GetForkOf()),
		Shares:       sharesOf(m.GetShares()),
		Continues:    forkOf(m.GetContinues()),
		FirstEpoch:   kafka.LeaderEpoch(m.GetFirstLeaderEpoch()),

		InheritedPolicy: m.GetInheritedPolicy(),
	}
	topic.Deduplicated = config.NamesDedupHeader(topic.Config)
	if source := f.img.TopicOrRestorable(topic.ForkOf); source != nil && source.Deduplicated {
		topic.Deduplicated = true // it begins with the source's batches
	}
	topic.markSchemas()
	if f.img.Topic(topic.Name) != nil || f.img.TopicByID(topic.ID) != nil {
		return
	}
	partitions := make([]*Partition, len(m.GetPartitions()))
	for i, whole := range m.GetPartitions() {
		partitions[i] = f.newPartition(meta, int32(i), whole)
	}
	topic.Partitions = PartitionsOf(partitions...)
	f.img.addTopic(topic)
	f.img.inheritErased(topic)
	f.events = slices.Grow(f.events, 1+len(partitions))
	f.events = append(f.events, TopicCreated{meta, topic})
	for _, p := range partitions {
		f.events = append(f.events, PartitionAssigned{meta, topic, p})
	}
}

func (img *Image) addTopic(topic *Topic) {
	img.topics = tree.With(img.topics, topic.ID, topic)
	img.names = tree.With(img.names, topic.Name, topic.ID)
	img.partitionCount += topic.Partitions.Len()
	img.addForks(topic)
	if unified, has := unify(topic.Name); has {
		img.unified = tree.With(img.unified, unified, topic.Name)
	}
}

func (f *fold) topicDeleted(meta EventMeta, id kafka.TopicID) {
	topic := f.img.TopicByID(id)
	if topic == nil {
		return
	}
	f.img.topics = tree.Without(f.img.topics, id)
	f.img.names = tree.Without(f.img.names, topic.Name)
	f.img.partitionCount -= topic.Partitions.Len()
	f.img.removeForks(topic)
	f.dropTier(topic)
	f.img.unlink(topic)
	f.img.endEpochs(topic)
	f.listsMayEnd = true
	for _, r := range []Resource{queuesOf(id), releasedOf(id)} {
		if f.img.Config(r) != nil {
			f.img.configs = tree.Without(f.img.configs, r)
		}
	}
	deleted := f.img.deleted
	if len(deleted) >= deletedLength {
		deleted = deleted[len(deleted)-deletedLength+1:]
	}
	f.img.deleted = slices.Concat(deleted, []kafka.TopicID{id})
	if unified, has := unify(topic.Name); has {
		f.img.unified = tree.Without(f.img.unified, unified)
	}
	f.events = append(f.events, TopicDeleted{meta, topic})
}

func (f *fold) partitionChanged(meta EventMeta, m *pb.PartitionChanged) {
	topic := f.img.TopicByID(kafka.TopicID(m.GetTopicId()))
	if topic == nil {
		return
	}
	old := topic.Partitions.At(m.GetIndex())
	switch {
	case old == nil && m.GetWhole() != nil && int(m.GetIndex()) == topic.Partitions.Len():
		p := f.newPartition(meta, m.GetIndex(), m.GetWhole())
		topic = f.replace(topic, p)
		f.img.partitionCount++
		f.events = append(f.events, PartitionAssigned{meta, topic, p})
	case old != nil && m.GetWhole() == nil:
		p := f.recorded(meta, f.changed(old, m), old.History)
		p.past = f.pastAfter(topic, old, p, m)
		topic = f.replace(topic, p)
		if m.GetReplicas() != nil || m.GetReassignment() != nil || m.GetPlacedFrom() != nil {
			f.events = append(f.events, PartitionAssigned{meta, topic, p})
		}
		if p.Leader != old.Leader || p.LeaderEpoch != old.LeaderEpoch {
			f.events = append(f.events, PartitionLeaderChanged{meta, topic, p})
		}
		if m.GetIsr() != nil || m.GetElr() != nil || m.GetLastKnownElr() != nil {
			f.events = append(f.events, ISRUpdated{meta, topic, p})
		}
	}
}

func (f *fold) changed(old *Partition, m *pb.PartitionChanged) *Partition {
	p := *old
	if m.GetReplicas() != nil {
		p.Replicas = f.common.brokerIDs(m.GetReplicas().GetIds())
	}
	if m.GetIsr() != nil {
		p.ISR = f.common.brokerIDs(m.GetIsr().GetIds())
	}
	if m.GetElr() != nil {
		p.ELR = f.common.brokerIDs(m.GetElr().GetIds())
	}
	if m.GetLastKnownElr() != nil {
		p.LastKnownELR = f.common.brokerIDs(m.GetLastKnownElr().GetIds())
	}
	if f.img.Has(compat.LogReports) {
		p.leftISR = leftISR(old, &p)
	}
	if m.LeaderPlusOne != nil || m.GetReplicas() != nil { // logs can change, or be deleted
		p.reports = nil
	}
	if m.GetReassignment() != nil {
		p.Reassignment = reassignmentOf(m.GetReassignment())
	}
	if m.GetPlacedFrom() != nil {
		p.PlacedFrom = f.common.brokerIDs(m.GetPlacedFrom().GetIds())
	}
	if m.LeaderPlusOne != nil {
		p.Leader = kafka.BrokerID(m.GetLeaderPlusOne() - 1)
	}
	if m.GetNextLeaderEpoch() {
		p.LeaderEpoch++
	}
	p.LeaderEpoch = max(p.LeaderEpoch, kafka.LeaderEpoch(m.GetLeaderEpoch()))
	if m.GetMayLose() {
		p.loss = kafka.EpochOffset{Epoch: p.LeaderEpoch, Offset: kafka.Offset(m.GetLossOffset())}
		if old.loss.Epoch > 0 { // a replica may have missed both elections
			p.loss.Offset = min(p.loss.Offset, old.loss.Offset)
		}
	}
	if m.GetDiscards() { // the source may use the deleted offsets again, in the same epoch
		p.Deleted = kafka.EpochOffset{}
	}
	p.suspects = f.img.suspectsAfter(old, &p, m.GetMayLose())
	p.PartitionEpoch++
	return &p
}

// leaderEpochsRaised rebuilds each affected topic once.
func (f *fold) leaderEpochsRaised(meta EventMeta, m *pb.LeaderEpochsRaised) {
	by, leader := kafka.LeaderEpoch(m.GetPromoted()), kafka.BrokerID(m.GetBroker())
	for topic := range f.img.Topics() {
		if by > 0 && topic.Internal {
			continue
		}
		var partitions []*Partition
		var raised []int32
		for p := range topic.Partitions.All() {
			if p.Leader == leader || by > 0 {
				next := *p
				next.LeaderEpoch += max(by, 1)
				next.PartitionEpoch++
				next.past = f.pastAfter(topic, p, &next, nil)
				raised = append(raised, p.Index)
				p = f.recorded(meta, &next, p.History)
			}
			partitions = append(partitions, p)
		}
		if len(raised) == 0 {
			continue
		}
		next := *topic
		next.Partitions = PartitionsOf(partitions...)
		f.img.topics = tree.With(f.img.topics, next.ID, &next)
		for _, index := range raised {
			f.events = append(f.events, PartitionLeaderChanged{meta, &next, partitions[index]})
		}
	}
}

func (f *fold) newPartition(meta EventMeta, index int32, whole *pb.Partition) *Partition {
	p := f.common.partition(index, whole)
	if f.img.Has(compat.CreationOffsets) {
		p.created = f.img.offset
	}
	return f.recorded(meta, p, nil)
}

// recorded adds the partition's state to its history and returns the partition.
func (f *fold) recorded(meta EventMeta, p *Partition, before []Change) *Partition {
	if len(before) >= historyLength {
		before = before[len(before)-historyLength+1:]
	}
	p.History = append(make([]Change, 0, len(before)+1), before...)
	p.History = append(p.History, Change{
		Cause:       f.common.cause(f.img.offset, f.time, meta.Reason),
		Leader:      p.Leader,
		LeaderEpoch: p.LeaderEpoch,
		ISR:         p.ISR,
	})
	return p
}

// replace stores a partition in its topic, and the topic in the image.
func (f *fold) replace(topic *Topic, p *Partition) *Topic {
	next := *topic
	next.Partitions = Partitions{topic.Partitions.v.with(int(p.Index), p)}
	f.img.topics = tree.With(f.img.topics, next.ID, &next)
	return &next
}

func changesKey(m *pb.ConfigChanged, key string) bool {
	_, set := ConfigOf(m.GetSet())[key]
	return set || slices.Contains(m.GetRemoved(), key)
}

func (f *fold) configChanged(meta EventMeta, m *pb.ConfigChanged) {
	r := Resource{Type: ResourceType(m.GetResourceType()), Name: m.GetResourceName()}
	if r.Type == ResetResource {
		f.events = append(f.events, ConfigChanged{meta, r})
		return
	}
	values := maps.Clone(f.img.Config(r))
	if values == nil {
		values = map[string]string{}
	}
	for _, key := range m.GetRemoved() {
		delete(values, key)
	}
	for _, e := range m.GetSet() {
		values[e.GetKey()] = e.GetValue()
	}
	if len(values) == 0 {
		values = nil
	}
	if r.Type == RoleResource {
		old := f.img.Config(r)
		f.img.acls = f.img.acls.WithMembers(membersOnlyIn(r.Name, values, old), membersOnlyIn(r.Name, old, values))
	}
	switch {
	case r.Type == TopicResource:
		topic := f.img.Topic(r.Name)
		if topic == nil {
			return
		}
		next := *topic
		next.Config, next.ConfigOffset = values, f.img.offset
		next.InheritedPolicy = topic.InheritedPolicy && !changesKey(m, PolicyKey)
		next.Deduplicated = next.Deduplicated || config.NamesDedupHeader(values)
		next.markSchemas()
		f.img.topics = tree.With(f.img.topics, next.ID, &next)
	case values == nil:
		f.img.configs = tree.Without(f.img.configs, r)
		f.img.configsEmptied = f.img.offset
	default:
		f.img.configs = tree.With(f.img.configs, r, &resourceConfig{values: values, offset: f.img.offset})
	}
	if r == allBrokers {
		f.img.findSuperUsers()
	}
	if r.Type == StaticResource {
		r.Type = BrokerResource // to subscribers, it is a part of the broker's configuration
	}
	if !r.belongsToTopic() {
		f.events = append(f.events, ConfigChanged{meta, r})
	}
}

func (f *fold) brokerRegistered(meta EventMeta, m *pb.BrokerRegistered) {
	b := brokerOf(m, kafka.BrokerEpoch(f.img.offset), f.time)
	b.StateOffset, b.Reason = f.img.offset, meta.Reason
	old := f.img.Broker(b.ID)
	if old != nil && f.img.Has(compat.JoinOffsets) {
		b.joined = old.Joined()
	}
	if f.img.Has(compat.CrashLoops) && old != nil && old.Fenced && b.Fenced && old.Directory == b.Directory {
		b.Since = old.Since
	}
	f.img.brokers = tree.With(f.img.brokers, b.ID, b)
	f.events = append(f.events, BrokerRegistered{meta, b})
}

func (f *fold) brokerFencing(meta EventMeta, m *pb.BrokerFencing) {
	old := f.img.Broker(kafka.BrokerID(m.GetId()))
	if old == nil {
		return
	}
	b := *old
	b.Fenced, b.InControlledShutdown, b.Demoted = m.GetFenced(), m.GetInControlledShutdown(), m.GetSlow()
	b.Fault = Fault(m.GetFault())
	if b.SameState(old) {
		return
	}
	b.AbsentAt = 0
	b.Since, b.StateOffset, b.Reason = f.time, f.img.offset, meta.Reason
	f.img.brokers = tree.With(f.img.brokers, b.ID, &b)
	f.events = append(f.events, brokerStateEvents(meta, old, &b)...)
}

// brokerStateEvents returns the events of a change of a broker's state.
func brokerStateEvents(meta EventMeta, old, b *Broker) []Event {
	var events []Event
	if b.InControlledShutdown != old.InControlledShutdown || b.Demoted != old.Demoted || b.Fault != old.Fault {
		events = append(events, BrokerStateChanged{meta, b})
	}
	switch {
	case b.Fenced && !old.Fenced:
		events = append(events, BrokerFenced{meta, b})
	case !b.Fenced && old.Fenced:
		events = append(events, BrokerUnfenced{meta, b})
	}
	return events
}
