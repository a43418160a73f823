package decide

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// createTopics creates topics, each of which succeeds or fails on its own. Checks, their order and
// error codes are those of Kafka's controller. A topic that exists with the requested ID counts as
// created: an earlier attempt succeeded.
func (s State) createTopics(c CreateTopics) Decision {
	results := make([]metadata.CreateTopicResult, len(c.Topics))
	ids := make([]kafka.TopicID, len(c.Topics))
	var d Decision
	seen := map[string]int{}
	total := 0
	for _, t := range c.Topics {
		seen[t.Name]++
		total += s.partitionsAsked(t)
	}
	offset := s.Image.Offset() + 1
	for i, t := range c.Topics {
		ids[i] = t.ID
		var err error
		switch {
		case seen[t.Name] > 1:
			err = kafka.ErrInvalidRequest.With("Duplicate topic name.")
		case total > s.Limits.PartitionsPerRequest:
			err = kafka.ErrPolicyViolation.With("Excessively large number of partitions per request.")
		default:
			var record *pb.Record
			if record, err = s.createTopic(t); record != nil {
				records := append([]*pb.Record{record}, s.endEmptied(t.Assignment...)...)
				d.Records = append(d.Records, records...)
				if i+1 < len(c.Topics) { // later topics of the command must see this topic in the image
					s.Image, _ = s.Image.Apply(offset, &pb.Entry{Records: records})
				}
			}
		}
		results[i].Err = err
	}
	d.Answer = func(img *metadata.Image) any {
		for i := range results {
			if results[i].Err == nil {
				results[i].Topic = img.TopicByID(ids[i])
			}
		}
		return results
	}
	return d
}

// partitionsAsked returns the number of partitions that the topic asks for; the caller validates
// the number later.
func (s State) partitionsAsked(t metadata.CreateTopic) int {
	switch {
	case t.Assignment != nil:
		return len(t.Assignment)
	case t.Partitions == -1:
		return int(s.Defaults.Partitions)
	}
	return max(0, int(t.Partitions))
}

// createTopic returns the record that creates a topic; nil if an earlier attempt has created it.
func (s State) createTopic(t metadata.CreateTopic) (*pb.Record, error) {
	if t.Name == kafka.ClusterMetadataTopic {
		return nil, kafka.ErrInvalidRequest.With("Creation of internal topic %s is prohibited.", kafka.ClusterMetadataTopic)
	}
	if err := kafka.CheckTopicName(t.Name); err != nil {
		return nil, err
	}
	if existing := s.Image.Topic(t.Name); existing != nil {
		if existing.ID == t.ID {
			return nil, nil
		}
		return nil, kafka.ErrTopicAlreadyExists.With("Topic '%s' already exists.", t.Name)
	}
	if other := s.Image.Collision(t.Name); other != "" {
		return nil, kafka.ErrInvalidTopic.With("Topic '%s' collides with existing topic: %s", t.Name, other)
	}
	if t.ID.IsZero() || s.Image.TopicByID(t.ID) != nil {
		return nil, kafka.ErrInvalidRequest.With("topic %q: its new ID %s is unset or taken by another topic", t.Name, t.ID)
	}
	if s.Image.WasDeleted(t.ID) || s.Image.HasDroppedTier(t.ID) {
		return nil, kafka.ErrInvalidRequest.With("topic %q was created with this ID, %s, and deleted since; create it with another ID", t.Name, t.ID)
	}
	if l := s.Image.LinkedTopic(t.ForkOf); l != nil && l.State.Fed() && t.Shares == nil {
		return nil, kafka.ErrPolicyViolation.With("topic %q cannot be forked while it follows link %s: "+
			"the fork would inherit the producers and open transactions of the link's source", s.Image.TopicByID(t.ForkOf).Name, l.Link)
	}
	for key, value := range t.Config {
		if err := s.checkConfig(key, value); err != nil {
			return nil, err
		}
	}
	assignment, err := s.assignment(t)
	if err != nil {
		return nil, err
	}
	if err := s.checkSchemas(t.Name, len(assignment), t.Config); err != nil {
		return nil, err
	}
	if n := s.Image.PartitionCount() + len(assignment); n > s.Limits.Partitions {
		return nil, kafka.ErrPolicyViolation.With("topic %q would raise the cluster to %d partitions, the limit is %d",
			t.Name, n, s.Limits.Partitions)
	}
	record := &pb.TopicCreated{
		Name:     t.Name,
		Id:       t.ID[:],
		Internal: t.Internal,
		Config:   metadata.ConfigEntries(t.Config),

		InheritedPolicy: t.InheritedPolicy,
	}
	if !t.Continues.IsZero() {
		record.Continues = t.Continues[:]
	}
	for _, replicas := range assignment {
		record.Partitions = append(record.Partitions, s.newPartition(replicas, t.Assignment != nil))
	}
	if err := s.startWithTiers(t, record); err != nil {
		return nil, err
	}
	record.FirstLeaderEpoch = int32(s.firstEpoch(t.Name))
	for _, p := range record.Partitions {
		p.LeaderEpoch = max(p.LeaderEpoch, record.FirstLeaderEpoch)
	}
	return &pb.Record{
		Reason: reasonOr(t.Reason, "topic created"),
		Kind:   &pb.Record_TopicCreated{TopicCreated: record},
	}, nil
}

// firstEpoch returns the leader epoch at which a new topic begins: above those of a deleted topic
// with its name, which clients may remember. A standby takes its epochs from the cluster that it
// follows. Epochs near the end of their range, which only a link's source can bring, are not
// continued, so that elections never run out of them.
func (s State) firstEpoch(name string) kafka.LeaderEpoch {
	ended := s.Image.EndedEpoch(name)
	if ended == 0 || ended >= linkedEpochMax || s.Image.Follows() != "" {
		return 0
	}
	return ended + 1
}

// assignment returns the replicas of each partition of a new topic.
func (s State) assignment(t metadata.CreateTopic) ([][]kafka.BrokerID, error) {
	if t.Assignment != nil {
		if t.ReplicationFactor != -1 {
			return nil, kafka.ErrInvalidRequest.With(
				"A manual partition assignment was specified, but replication factor was not set to -1.")
		}
		if t.Partitions != -1 {
			return nil, kafka.ErrInvalidRequest.With(
				"A manual partition assignment was specified, but numPartitions was not set to -1.")
		}
		if len(t.Assignment) == 0 {
			return nil, kafka.ErrInvalidPartitions.With("Number of partitions was set to an invalid non-positive value.")
		}
		return t.Assignment, s.checkAssignment(t.Assignment, 0, len(t.Assignment[0]))
	}
	if t.ReplicationFactor < -1 || t.ReplicationFactor == 0 {
		return nil, kafka.ErrInvalidReplicationFactor.With(
			"Replication factor must be larger than 0, or -1 to use the default value.")
	}
	if t.Partitions < -1 || t.Partitions == 0 {
		return nil, kafka.ErrInvalidPartitions.With("Number of partitions was set to an invalid non-positive value.")
	}
	return s.placeEvenly(t.ID, 0, s.partitionsAsked(t), s.replicasAsked(t))
}

// replicasAsked returns the replication factor of a new topic.
func (s State) replicasAsked(t metadata.CreateTopic) int {
	switch {
	case t.ReplicationFactor > 0:
		return int(t.ReplicationFactor)
	case t.Internal:
		// A cordoned broker must not keep groups from starting. AddReplicas adds its replica later.
		brokers := s.Image.BrokerCount()
		open := len(s.ring())
		return max(s.Defaults.Internal.Of(t.Name, open), min(s.Defaults.Internal.Of(t.Name, brokers), open))
	case s.Defaults.ReplicationFactor > 0:
		return int(s.Defaults.ReplicationFactor)
	}
	return int(s.Image.DefaultReplicationFactor())
}

// checkAssignment checks the requested replicas of the partitions from first on.
func (s State) checkAssignment(assignment [][]kafka.BrokerID, first, replicationFactor int) error {
	for i, replicas := range assignment {
		if err := s.checkReplicas(replicas, nil, nil); err != nil {
			return err
		}
		if len(replicas) != replicationFactor {
			return kafka.ErrInvalidReplicaAssignment.With("The manual partition assignment includes a partition with %d "+
				"replica(s), but this is not consistent with previous partitions, which have %d replica(s).",
				len(replicas), replicationFactor)
		}
		if !s.anyLive(replicas) {
			return kafka.ErrInvalidReplicaAssignment.With("All brokers specified in the manual partition assignment for "+
				"partition %d are fenced or in controlled shutdown.", first+i)
		}
	}
	return nil
}

// checkReplicas checks the requested replicas of a partition. has lists its current replicas, and
// keeps lists those of them that no running move removes. A replica in keeps is accepted even on an
// unregistered broker, because other replicas may have to be replaced first.
func (s State) checkReplicas(replicas, has, keeps []kafka.BrokerID) error {
	if len(replicas) == 0 {
		return kafka.ErrInvalidReplicaAssignment.With("The manual partition assignment includes an empty replica list.")
	}
	seen := map[kafka.BrokerID]bool{}
	for _, id := range replicas {
		if s.Image.Broker(id) == nil && !slices.Contains(keeps, id) {
			return kafka.ErrInvalidReplicaAssignment.With("The manual partition assignment includes broker %d, "+
				"but no such broker is registered.", id)
		}
		if seen[id] {
			return kafka.ErrInvalidReplicaAssignment.With("The manual partition assignment includes the broker %d "+
				"more than once.", id)
		}
		seen[id] = true
	}
	return s.checkCordons(replicas, has)
}

func (s State) anyLive(ids []kafka.BrokerID) bool {
	return slices.ContainsFunc(ids, s.live)
}

func (s State) deleteTopic(c DeleteTopic) (Decision, error) {
	if s.Image.TopicByID(c.ID) == nil {
		return Decision{}, kafka.ErrUnknownTopicID.With("no topic has the ID %s; it may have been deleted already", c.ID)
	}
	if s.Image.TopicByID(c.ID).HoldsSchemas() {
		return Decision{}, refuseForSchemas("be deleted")
	}
	// Commit markers, and the bucket's lists of completely uploaded transactions, identify
	// transactions by their offsets in this topic. A recreated topic would reuse these offsets.
	if img := s.Image; img.TopicByID(c.ID).Name == kafka.TransactionStateTopic && img.Tiers() {
		return Decision{}, kafka.ErrPolicyViolation.With("topic %s cannot be deleted while topics use the bucket, because a restore "+
			"would abort committed transactions; to end a transaction that hangs, use 'chronik txn abort'", kafka.TransactionStateTopic)
	}
	records, err := s.leaveLink(s.Image.TopicByID(c.ID))
	if err != nil {
		return Decision{}, err
	}
	return Decision{Records: append(records, topicDeleted(c.ID, reasonOr(c.Reason, "topic deleted")))}, nil
}

func topicDeleted(id kafka.TopicID, reason string) *pb.Record {
	return &pb.Record{Reason: reason, Kind: &pb.Record_TopicDeleted{TopicDeleted: &pb.TopicDeleted{Id: id[:]}}}
}

func (s State) createPartitions(c metadata.CreatePartitions) (Decision, error) {
	if topic := s.Image.Topic(c.Topic); topic != nil && s.Image.Follows() == "" {
		if err := s.Image.LinkRefusal(topic); err != nil {
			return Decision{}, err
		}
	}
	return s.addPartitions(c)
}

func (s State) addPartitions(c metadata.CreatePartitions) (Decision, error) {
	topic := s.Image.Topic(c.Topic)
	if topic == nil {
		return Decision{}, kafka.ErrUnknownTopicOrPartition.With("there is no topic %q", c.Topic)
	}
	count := topic.Partitions.Len()
	more := int(c.Count) - count
	switch {
	case topic.HoldsSchemas():
		return Decision{}, refuseForSchemas("have more partitions")
	case more == 0:
		return Decision{}, kafka.ErrInvalidPartitions.With("Topic already has %d partition(s).", count)
	case more < 0:
		return Decision{}, kafka.ErrInvalidPartitions.With("The topic %s currently has %d partition(s); %d would not be an increase.",
			c.Topic, count, c.Count)
	case more > s.Limits.PartitionsPerRequest:
		return Decision{}, kafka.ErrPolicyViolation.With("Excessively large number of partitions per request.")
	case s.Image.PartitionCount()+more > s.Limits.Partitions:
		return Decision{}, kafka.ErrPolicyViolation.With("%d more partitions of topic %q would raise the cluster to %d partitions, the limit is %d",
			more, c.Topic, s.Image.PartitionCount()+more, s.Limits.Partitions)
	}
	replicationFactor := topic.Partitions.At(0).ReplicationFactor()
	assignment := c.Assignment
	var err error
	switch {
	case assignment == nil:
		assignment, err = s.placeEvenly(topic.ID, count, more, replicationFactor)
	case len(assignment) != more:
		err = kafka.ErrInvalidReplicaAssignment.With("Attempted to add %d additional partition(s), but only %d assignment(s) were specified.",
			more, len(assignment))
	default:
		err = s.checkAssignment(assignment, count, replicationFactor)
	}
	if err != nil {
		return Decision{}, err
	}
	var d Decision
	for i, replicas := range assignment {
		whole := s.newPartition(replicas, c.Assignment != nil)
		whole.LeaderEpoch = int32(topic.FirstEpoch)
		d.Records = append(d.Records, &pb.Record{
			Reason: reasonOr(c.Reason, "partitions added"),
			Kind: &pb.Record_PartitionChanged{PartitionChanged: &pb.PartitionChanged{
				TopicId: topic.ID[:],
				Index:   int32(count + i),
				Whole:   whole,
			}},
		})
	}
	d.Records = append(d.Records, s.endEmptied(c.Assignment...)...)
	return d, nil
}

// newPartition returns a partition without records. Its ISR consists of the live replicas; replicas
// on brokers that are slow or shutting down are left out if better replicas exist. placed means
// that an operator has chosen the replicas.
func (s State) newPartition(replicas []kafka.BrokerID, placed bool) *pb.Partition {
	best := unfit
	for _, id := range replicas {
		best = min(best, s.fitness(id))
	}
	fittest := lists.Filter(replicas, func(id kafka.BrokerID) bool { return best != unfit && s.fitness(id) == best })
	leader := kafka.NoLeader
	if len(fittest) > 0 {
		leader = fittest[0]
	}
	p := &metadata.Partition{Replicas: replicas, Leader: leader}
	if placed {
		p.PlacedFrom = replicas
	}
	p.ISR = slices.Sorted(slices.Values(fittest))
	return metadata.PartitionMessage(p)
}
