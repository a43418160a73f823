package kafkaapi

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/schemas"
	"chronik/internal/node/observe/health"
	tables "chronik/internal/views/table"
)

// createTopics (key 19). It responds once clients can produce to the topics.
//
//	4   -1 for the cluster's defaults (KIP-464)
//	5   partitions, replication factor and configuration in the response (KIP-525)
//	6   THROTTLING_QUOTA_EXCEEDED (KIP-599)
//	7   topic IDs
func (h *Handlers) createTopics(ctx context.Context, r *Request, req *kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse) {
	ctx, cancel := h.within(ctx, req.TimeoutMillis)
	defer cancel()
	resp.Topics = make([]kmsg.CreateTopicsResponseTopic, 0, len(req.Topics))
	count := map[string]int{}
	for i := range req.Topics {
		count[req.Topics[i].Topic]++
	}
	refused := r.access.refusedCreations(count)
	img, cfg := h.imageForCreation(ctx, req, refused), h.Config.Load()
	var commands []metadata.CreateTopic
	var slots []int // index in resp.Topics of each command
	var forks []*fork
	var partitions int64
	for i := range req.Topics {
		t := &req.Topics[i]
		if count[t.Topic] == 0 {
			continue // this topic already has its error in the response
		}
		rt := kmsg.NewCreateTopicsResponseTopic()
		rt.Topic, rt.NumPartitions, rt.ReplicationFactor = t.Topic, -1, -1
		cmd, from, err := metadata.CreateTopic{}, (*fork)(nil), refused[t.Topic]
		if err == nil {
			from, err = h.forkOf(img, r, t)
		}
		if err == nil {
			cmd, err = h.createTopicCommand(img, cfg, r, t, from)
		}
		if count[t.Topic] > 1 {
			err = kafka.ErrInvalidRequest.With("duplicate topic %s (%d times)", t.Topic, count[t.Topic])
			count[t.Topic] = 0
		}
		if err == nil {
			n := partitionsOf(&cmd, cfg)
			partitions += int64(n)
			if err = checkPartitionLimit(img, cfg, partitions); err == nil && !req.ValidateOnly {
				err = r.mutate(n)
			}
		}
		if err == nil {
			commands, slots, forks = append(commands, cmd), append(slots, len(resp.Topics)), append(forks, from)
		}
		rt.ErrorCode, rt.ErrorMessage = kafka.CodeOf(err), configMessage(err, settingsOf(t))
		resp.Topics = append(resp.Topics, rt)
	}
	if len(commands) == 0 {
		return
	}
	created := map[int]*metadata.Topic{} // by index in resp.Topics
	for i, result := range h.createForks(ctx, commands, forks, req.ValidateOnly) {
		rt := &resp.Topics[slots[i]]
		if err := h.clientError("create topic "+rt.Topic, result.Err); err != nil {
			rt.ErrorCode, rt.ErrorMessage = kafka.CodeOf(err), adminMessage(err)
			continue
		}
		created[slots[i]] = result.Topic
		if !req.ValidateOnly {
			h.warnOfNoSpare(r, result.Topic)
		}
		if f := forks[i]; f != nil {
			f.tagResult(&rt.UnknownTags)
		}
	}
	if len(created) > 0 && !req.ValidateOnly {
		if err := h.waitApplied(ctx); err != nil {
			h.Logger.Warn("created topics not ready", "error", err)
		}
	}
	h.describeCreated(r, resp, created)
}

// describeCreated adds the settings of new topics to the response, once there is memory for them.
func (h *Handlers) describeCreated(r *Request, resp *kmsg.CreateTopicsResponse, created map[int]*metadata.Topic) {
	settings := int64(len(created) * len(config.TopicKeys()))
	if !r.reserve(settings * (rowBytes + synonymsBytes)) {
		return
	}
	for i := range resp.Topics {
		if topic := created[i]; topic != nil {
			h.fillCreated(&r.access, &resp.Topics[i], topic)
		}
	}
}

// warnOfNoSpare logs that a new topic cannot be written during restarts. The response has no place
// for a warning. As in health, a topic's own min.insync.replicas counts as its owner's choice.
func (h *Handlers) warnOfNoSpare(r *Request, topic *metadata.Topic) {
	if _, chosen := topic.Config[metadata.MinInsyncReplicasKey]; chosen {
		return
	}
	replicas := fewestReplicas(topic)
	if why := health.NoSpareReplica(topic.Name, replicas, h.Store.Image().MinInsyncReplicas(topic, replicas)); why != "" {
		h.Logger.Warn("new topic has no spare replica", "topic", topic.Name, "client", r.sender.ID, "reason", why)
	}
}

// partitionsOf returns the number of partitions that a new topic gets.
func partitionsOf(cmd *metadata.CreateTopic, cfg *config.Config) int {
	if n := max(int(cmd.Partitions), len(cmd.Assignment)); n > 0 {
		return n
	}
	return int(cfg.NumPartitions)
}

// refusedCreations returns an error for each topic that the client may not create.
func (a *access) refusedCreations(names map[string]int) map[string]error {
	refused := map[string]error{}
	if a.mayCluster(acl.Create) {
		return refused
	}
	for name := range names {
		if err := a.check(acl.Create, acl.Topic, name); err != nil {
			refused[name] = err
		}
	}
	return refused
}

// imageForCreation returns metadata that are current enough to validate the topics of req, except
// those in refused, which have failed already.
func (h *Handlers) imageForCreation(ctx context.Context, req *kmsg.CreateTopicsRequest, refused map[string]error) *metadata.Image {
	img := h.Store.Image()
	if slices.ContainsFunc(req.Topics, func(t kmsg.CreateTopicsRequestTopic) bool {
		// A topic that this node still knows may just have been deleted through another node.
		known := img.Topic(t.Topic) != nil || img.Collision(t.Topic) != ""
		// The cluster level decides which keys are allowed, and may just have been raised.
		leveled := img.Level() < compat.Newest && len(t.Configs) > 0
		validated := slices.ContainsFunc(t.Configs, func(c kmsg.CreateTopicsRequestTopicConfig) bool {
			return c.Name == RestoreOfKey || c.Value != nil && h.lacksRegistry(img, c.Name, *c.Value)
		})
		return refused[t.Topic] == nil && (known || leveled || validated)
	}) {
		// If this node cannot catch up, go on: the controller checks the creation again.
		_ = h.barrier(ctx)
	}
	return h.Store.Image()
}

// createTopicCommand validates a topic in Kafka's order: name, existence, configuration,
// partitions. The controller runs the checks that depend on the state of the cluster.
func (h *Handlers) createTopicCommand(img *metadata.Image, cfg *config.Config, r *Request,
	t *kmsg.CreateTopicsRequestTopic, from *fork) (metadata.CreateTopic, error) {
	cmd := metadata.CreateTopic{Name: t.Topic, ID: kafka.NewTopicID(), Partitions: t.NumPartitions, ReplicationFactor: t.ReplicationFactor,
		Internal: kafka.IsInternalTopic(t.Topic), Reason: reason(r, "CreateTopics")}
	if t.Topic == kafka.ClusterMetadataTopic {
		return cmd, kafka.ErrInvalidRequest.With("topic %s cannot be created", t.Topic)
	}
	if err := kafka.CheckTopicName(t.Topic); err != nil {
		return cmd, err
	}
	if img.Topic(t.Topic) != nil {
		return cmd, kafka.ErrTopicAlreadyExists.With("Topic '%s' already exists.", t.Topic)
	}
	if other := img.Collision(t.Topic); other != "" {
		if !r.access.may(acl.Describe, acl.Topic, other) {
			return cmd, kafka.ErrInvalidTopic.With("topic %s collides with another topic: they differ only in '.' and '_'", t.Topic)
		}
		return cmd, kafka.ErrInvalidTopic.With("topic %s collides with existing topic %s: they differ only in '.' and '_'", t.Topic, other)
	}
	cmd.Config = map[string]string{}
	for _, c := range t.Configs {
		if c.Value == nil {
			return cmd, kafka.ErrInvalidConfig.With("topic %s: key %s has no value", t.Topic, c.Name)
		}
		cmd.Config[c.Name] = *c.Value
	}
	if err := h.checkTopicConfig(img, cfg, t.Topic, cmd.Config); err != nil {
		return cmd, kafka.ErrInvalidConfig.With("topic %s: %v", t.Topic, err)
	}
	if err := checkLatest(&cmd, from); err != nil {
		return cmd, err
	}
	if cmd.Internal && t.Topic == kafka.OffsetsTopic {
		given := cmd.Config
		cmd.Config = group.OffsetsTopic(cfg, 0, "").Config
		maps.Copy(cmd.Config, given)
	}
	if len(t.ReplicaAssignment) == 0 {
		return cmd, checkShape(t)
	}
	assignment, err := assignmentOf(t)
	cmd.Assignment = assignment
	return cmd, err
}

// checkLatest is tables.CheckLatest for a new topic. A restored one keeps what it had.
func checkLatest(cmd *metadata.CreateTopic, from *fork) error {
	var before map[string]string
	if from != nil && from.origin != nil {
		before = from.source.Config
	}
	if err := tables.CheckLatest(before, cmd.Config); err != nil {
		return kafka.ErrInvalidConfig.With("topic %s: %v", cmd.Name, err)
	}
	return nil
}

// CheckTopicConfig returns an error if a configuration is not valid for a new topic.
func (h *Handlers) CheckTopicConfig(topic string, values map[string]string) error {
	return h.checkTopicConfig(h.Store.Image(), h.Config.Load(), topic, values)
}

func (h *Handlers) checkTopicConfig(img *metadata.Image, cfg *config.Config, topic string, values map[string]string) error {
	if err := cfg.CheckTopic(values, kafka.IsInternalTopic(topic)); err != nil {
		return err
	}
	if err := tables.Check(cfg, schemas.Exists(img), values); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if err := h.checkValidation(img, topic, name, values[name]); err != nil {
			return err
		}
	}
	return nil
}

func checkShape(t *kmsg.CreateTopicsRequestTopic) error {
	if t.ReplicationFactor < -1 || t.ReplicationFactor == 0 {
		return kafka.ErrInvalidReplicationFactor.With("topic %s: replication factor %d; it must be at least 1, or -1 for the default",
			t.Topic, t.ReplicationFactor)
	}
	if t.NumPartitions < -1 || t.NumPartitions == 0 {
		return kafka.ErrInvalidPartitions.With("topic %s: %d partitions; it must be at least 1, or -1 for the default", t.Topic, t.NumPartitions)
	}
	return nil
}

func assignmentOf(t *kmsg.CreateTopicsRequestTopic) ([][]kafka.BrokerID, error) {
	if t.NumPartitions != -1 || t.ReplicationFactor != -1 {
		return nil, kafka.ErrInvalidRequest.With("topic %s: partitions and replication factor must be -1 with a replica assignment", t.Topic)
	}
	assignment := make([][]kafka.BrokerID, len(t.ReplicaAssignment))
	for _, a := range t.ReplicaAssignment {
		if a.Partition < 0 || int(a.Partition) >= len(assignment) {
			return nil, kafka.ErrInvalidReplicaAssignment.With("topic %s: assigned partitions must be 0 to %d", t.Topic, len(assignment)-1)
		}
		if assignment[a.Partition] != nil {
			return nil, kafka.ErrInvalidReplicaAssignment.With("topic %s: partition %d is assigned twice", t.Topic, a.Partition)
		}
		assignment[a.Partition] = brokersOf(a.Replicas)
	}
	return assignment, nil
}

// checkPartitionLimit returns an error if a node would exceed partitions.max.
func checkPartitionLimit(img *metadata.Image, cfg *config.Config, partitions int64) error {
	if have := int64(img.PartitionCount()); have+partitions > int64(cfg.PartitionsMax) {
		return kafka.ErrInvalidPartitions.With("cannot add %d partitions to %d: partitions.max is %d", partitions, have, cfg.PartitionsMax)
	}
	return nil
}

func (h *Handlers) fillCreated(a *access, rt *kmsg.CreateTopicsResponseTopic, topic *metadata.Topic) {
	rt.TopicID = topic.ID
	if !a.may(acl.DescribeConfigs, acl.Topic, rt.Topic) {
		rt.ConfigErrorCode = kafka.ErrTopicAuthorizationFailed.Code
		return
	}
	rt.NumPartitions = int32(topic.Partitions.Len())
	if p := topic.Partitions.At(0); p != nil {
		rt.ReplicationFactor = int16(len(p.Replicas))
	}
	img := h.Store.Image()
	layers := h.layers(img)
	rt.Configs = make([]kmsg.CreateTopicsResponseTopicConfig, 0, len(config.TopicKeys()))
	for i := range config.TopicKeys() {
		e := topicEntry(img, layers, &config.TopicKeys()[i], topic)
		if e.Key.Hidden && e.Source == config.FromDefault {
			continue
		}
		c := kmsg.NewCreateTopicsResponseTopicConfig()
		c.Name, c.Value, c.Source = e.Key.Name, &e.Value, int8(e.Source)
		c.ReadOnly = !portable(c.Name)
		rt.Configs = append(rt.Configs, c)
	}
}

// createPartitions (key 37).
//
//	2   flexible
//	3   THROTTLING_QUOTA_EXCEEDED (KIP-599)
func (h *Handlers) createPartitions(ctx context.Context, r *Request, req *kmsg.CreatePartitionsRequest, resp *kmsg.CreatePartitionsResponse) {
	ctx, cancel := h.within(ctx, req.TimeoutMillis)
	defer cancel()
	resp.Topics = make([]kmsg.CreatePartitionsResponseTopic, 0, len(req.Topics))
	count := map[string]int{}
	for i := range req.Topics {
		count[req.Topics[i].Topic]++
	}
	changed := false
	for i := range req.Topics {
		t := &req.Topics[i]
		if count[t.Topic] == 0 {
			continue // this topic already has its error in the response
		}
		var err error
		if count[t.Topic] > 1 {
			err = kafka.ErrInvalidRequest.With("duplicate topic %s (%d times)", t.Topic, count[t.Topic])
			count[t.Topic] = 0
		} else {
			if err = r.access.check(acl.Alter, acl.Topic, t.Topic); err == nil {
				err = h.clientError("create partitions of topic "+t.Topic, h.raisePartitions(ctx, r, t, req.ValidateOnly))
			}
			changed = changed || err == nil
		}
		resp.Topics = append(resp.Topics, kmsg.CreatePartitionsResponseTopic{
			Topic: t.Topic, ErrorCode: kafka.CodeOf(err), ErrorMessage: adminMessage(err)})
	}
	if changed && !req.ValidateOnly {
		if err := h.waitApplied(ctx); err != nil {
			h.Logger.Warn("created partitions not ready", "error", err)
		}
	}
}

func (h *Handlers) raisePartitions(ctx context.Context, r *Request, t *kmsg.CreatePartitionsRequestTopic, validateOnly bool) error {
	cmd := metadata.CreatePartitions{Topic: t.Topic, Count: t.Count, Reason: reason(r, "CreatePartitions")}
	img := h.Store.Image()
	if topic := img.Topic(t.Topic); topic != nil {
		if kafka.IsInternalTopic(topic.Name) {
			return kafka.ErrPolicyViolation.With("the number of partitions of %s cannot change: it decides in which partition "+
				"the state of each group or transaction is, so the existing state would be lost", topic.Name)
		}
		added := int(t.Count) - topic.Partitions.Len()
		if err := checkPartitionLimit(img, h.Config.Load(), int64(added)); err != nil {
			return err
		}
		if added > 0 && !validateOnly {
			if err := r.mutate(added); err != nil {
				return err
			}
		}
	}
	if t.Assignment != nil {
		cmd.Assignment = make([][]kafka.BrokerID, len(t.Assignment))
		for i, a := range t.Assignment {
			cmd.Assignment[i] = brokersOf(a.Replicas)
		}
	}
	return h.Store.CreatePartitions(ctx, cmd, validateOnly)
}

func settingsOf(t *kmsg.CreateTopicsRequestTopic) (settings []configOperation) {
	for _, c := range t.Configs {
		settings = append(settings, configOperation{name: c.Name, value: c.Value})
	}
	return settings
}
