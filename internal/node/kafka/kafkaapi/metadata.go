package kafkaapi

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
)

// autoCreateMillis bounds the creation of topics by a Metadata request.
const autoCreateMillis = 5_000

// metadata (key 3). If it creates topics, it responds once clients can produce to them: after an
// error, clients would back off for 100 ms.
//
//	0   an empty list means all topics
//	1   null means all topics
//	4   auto-creation flag
//	8   authorized operations of topics, and of the cluster up to version 10
//	10  topic IDs in the response
//	12  topic IDs in the request
//	13  an error for the whole request
func (h *Handlers) metadata(ctx context.Context, r *Request, req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	resp.AuthorizedOperations = notRequested
	all := req.Topics == nil || r.Version == 0 && len(req.Topics) == 0
	if err := checkMetadataTopics(r.Version, req); err != nil {
		refuseMetadata(req, resp, err)
		return
	}
	var requested requestedTopics
	if !all {
		requested = h.metadataTopics(ctx, r, req)
	}
	h.awaitElection(ctx, func(img *metadata.Image, unreachable map[kafka.BrokerID]bool) bool {
		return anyLedBy(img, all, requested.names, unreachable)
	})
	if !r.reserve(h.metadataBytes(all, requested.names)) {
		return
	}
	v := h.view(r.Conn)
	if h.stale() {
		v.vouched = h.vouched
	}
	for b := range v.img.Brokers() {
		// This node lists itself even while fenced. After all nodes have failed, the only other
		// broker that it knows may stay down, and a client that is given only that broker never
		// reconnects.
		if addr, rack, ok := v.address(b.ID); ok && (!b.Fenced || b.ID == h.NodeID || h.stillListed(r.Conn, b)) {
			resp.Brokers = append(resp.Brokers, kmsg.MetadataResponseBroker{
				NodeID: int32(b.ID), Host: addr.Host, Port: addr.Port, Rack: orNull(rack)})
		}
	}
	resp.ClusterID = kmsg.StringPtr(v.img.ClusterID())
	resp.ControllerID = h.controller(&v)
	for _, t := range requested.hidden {
		t.ErrorCode, t.AuthorizedOperations = kafka.ErrTopicAuthorizationFailed.Code, notRequested
		resp.Topics = append(resp.Topics, t)
	}
	for _, id := range requested.unknownIDs {
		t := kmsg.NewMetadataResponseTopic()
		t.ErrorCode, t.TopicID, t.AuthorizedOperations = requested.code(kafka.ErrUnknownTopicID.Code), id, notRequested
		resp.Topics = append(resp.Topics, t)
	}
	visible := len(resp.Topics)
	if all {
		for topic := range v.img.Topics() {
			if r.access.may(acl.Describe, acl.Topic, topic.Name) {
				resp.Topics = append(resp.Topics, v.metadataTopic(topic, r.Version))
			}
		}
	}
	for _, name := range requested.names {
		if topic := v.img.Topic(name); topic != nil {
			resp.Topics = append(resp.Topics, v.metadataTopic(topic, r.Version))
			continue
		}
		t := kmsg.NewMetadataResponseTopic()
		t.Topic, t.IsInternal = &name, kafka.IsInternalTopic(name)
		t.ErrorCode = requested.code(absent(name))
		if t.ErrorCode == kafka.ErrUnknownTopicOrPartition.Code && h.mayCreate(r, req) && !r.access.mayCreateTopic(name) {
			t.ErrorCode = kafka.ErrTopicAuthorizationFailed.Code
		}
		resp.Topics = append(resp.Topics, t)
	}
	h.omitHung(r.Conn, v.img, resp)
	if r.Version >= 8 && req.IncludeTopicAuthorizedOperations {
		r.access.authorizeTopics(resp.Topics[visible:])
	}
	if r.Version >= 8 && r.Version <= 10 && req.IncludeClusterAuthorizedOperations {
		resp.AuthorizedOperations = r.access.authorizedCluster()
	}
}

// fencedListedMax is how long responses to librdkafka still list a fenced broker, about as long as
// Apache Kafka does.
const fencedListedMax = 9 * time.Second

// stillListed reports whether the response to this client lists a fenced broker. If that broker was
// the group's coordinator, a transactional producer of librdkafka looks for the new coordinator
// only while the old coordinator is listed, and otherwise waits forever
// (confluentinc/librdkafka#5511).
func (h *Handlers) stillListed(c *Conn, b *metadata.Broker) bool {
	return c.IsLibrdkafka() && wall.Now(h.Clock).Sub(b.Since) < fencedListedMax
}

// omitHung removes the brokers whose metadata stand still, or that accept no connections, from a
// response, as if they were fenced, unless the response refers clients to them. Clients send many
// requests to any listed broker.
func (h *Handlers) omitHung(c *Conn, img *metadata.Image, resp *kmsg.MetadataResponse) {
	resp.Brokers = slices.DeleteFunc(resp.Brokers, func(listed kmsg.MetadataResponseBroker) bool {
		b := img.Broker(kafka.BrokerID(listed.NodeID))
		hung := b.Fault == metadata.FaultDiskHung || b.Fault == metadata.FaultNoLease ||
			b.Fault == metadata.FaultOpenFiles || b.Fault == metadata.FaultConnections
		if !hung || b.ID == h.NodeID || listed.NodeID == resp.ControllerID || h.stillListed(c, b) {
			return false
		}
		leads := func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader == listed.NodeID }
		return !slices.ContainsFunc(resp.Topics, func(t kmsg.MetadataResponseTopic) bool { return slices.ContainsFunc(t.Partitions, leads) })
	})
}

// authorizeTopics sets the topics' authorized operations.
func (a *access) authorizeTopics(topics []kmsg.MetadataResponseTopic) {
	for i := range topics {
		t := &topics[i]
		if t.AuthorizedOperations = topicOperations; t.Topic != nil {
			t.AuthorizedOperations = a.authorized(acl.Topic, *t.Topic, topicOperations)
		}
	}
}

// checkMetadataTopics rejects topics that the request's version can encode but does not allow.
func checkMetadataTopics(version int16, req *kmsg.MetadataRequest) error {
	for i := range req.Topics {
		t := &req.Topics[i]
		id := kafka.TopicID(t.TopicID)
		switch {
		case version < 12 && t.Topic == nil:
			return kafka.ErrInvalidRequest.With("a topic name cannot be null in version %d", version)
		case version < 12 && !id.IsZero():
			return kafka.ErrInvalidRequest.With("topics cannot be requested by ID in version %d", version)
		case t.Topic == nil && id.IsZero():
			return kafka.ErrInvalidRequest.With("a topic has neither name nor ID")
		}
	}
	return nil
}

func refuseMetadata(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse, err error) {
	resp.ErrorCode = kafka.CodeOf(err)
	resp.ControllerID = -1
	for i := range req.Topics {
		t := kmsg.NewMetadataResponseTopic()
		t.ErrorCode, t.TopicID, t.Topic, t.AuthorizedOperations = resp.ErrorCode, req.Topics[i].TopicID, req.Topics[i].Topic, notRequested
		if t.Topic == nil {
			t.Topic = kmsg.StringPtr("")
		}
		resp.Topics = append(resp.Topics, t)
	}
}

// requestedTopics are the topics of a request.
type requestedTopics struct {
	names      []string // without duplicates
	unknownIDs []kafka.TopicID
	hidden     []kmsg.MetadataResponseTopic // topics that the client may not describe; the error code is not set yet
	missing    int                          // number of unknown names
	staleErr   error                        // why the metadata may be stale
}

// code returns the error code for a topic that was not found: the code absent, or, if the metadata
// may be stale, one on which all clients retry.
func (a *requestedTopics) code(absent int16) int16 {
	if a.staleErr != nil && unknown(absent) {
		return kafka.ErrLeaderNotAvailable.Code
	}
	return absent
}

// findTopics returns the requested topics. As in Kafka, names are ignored if any topic is requested
// by ID.
func findTopics(img *metadata.Image, perms *access, req *kmsg.MetadataRequest) (a requestedTopics) {
	seen := map[string]bool{}
	byID := false
	for i := range req.Topics {
		id := kafka.TopicID(req.Topics[i].TopicID)
		if id.IsZero() {
			continue
		}
		byID = true
		topic := img.TopicByID(id)
		switch {
		case topic == nil && !seen[string(id[:])]:
			seen[string(id[:])] = true
			a.unknownIDs = append(a.unknownIDs, id)
		case topic != nil && !seen[topic.Name]:
			seen[topic.Name] = true
			if perms.may(acl.Describe, acl.Topic, topic.Name) {
				a.names = append(a.names, topic.Name)
			} else {
				a.hide(kmsg.MetadataResponseTopic{TopicID: id})
			}
		}
	}
	for i := range req.Topics {
		if name := req.Topics[i].Topic; !byID && name != nil && !seen[*name] {
			seen[*name] = true
			if !perms.may(acl.Describe, acl.Topic, *name) {
				a.hide(kmsg.MetadataResponseTopic{Topic: name})
				continue
			}
			a.names = append(a.names, *name)
			if img.Topic(*name) == nil {
				a.missing++
			}
		}
	}
	return a
}

func (a *requestedTopics) hide(t kmsg.MetadataResponseTopic) { a.hidden = append(a.hidden, t) }

// mayCreateTopic reports whether the client may create a topic of that name.
func (a *access) mayCreateTopic(name string) bool {
	return a.mayCluster(acl.Create) || a.may(acl.Create, acl.Topic, name)
}

// metadataTopics looks up the requested topics and creates missing topics. Either way it takes one
// round trip to the controller: the response to a creation also brings this node's metadata up to
// date.
func (h *Handlers) metadataTopics(ctx context.Context, r *Request, req *kmsg.MetadataRequest) requestedTopics {
	find := func() requestedTopics { return findTopics(h.Store.Image(), &r.access, req) }
	found := find()
	if found.missing+len(found.unknownIDs) == 0 {
		return found
	}
	if found.missing > 0 && h.mayCreate(r, req) {
		staleErr := h.autoCreate(ctx, r, found.names)
		if found = find(); found.missing+len(found.unknownIDs) == 0 {
			return found
		}
		if staleErr != nil {
			found.staleErr = staleErr
			return found
		}
	}
	// The topic may have been created through another node.
	staleErr := h.barrier(ctx)
	found = find()
	found.staleErr = staleErr
	return found
}

// mayCreate reports whether the request may create topics; before version 4 it always may.
func (h *Handlers) mayCreate(r *Request, req *kmsg.MetadataRequest) bool {
	return h.Config.Load().AutoCreateTopics && (r.Version < 4 || req.AllowAutoTopicCreation)
}

// autoCreate creates the missing topics. It returns an error if the outcome of a creation is
// unknown, or apply.file is about to create the topic. Other failures are not returned, because
// absent derives them from the topic's name.
func (h *Handlers) autoCreate(ctx context.Context, r *Request, names []string) (staleErr error) {
	ctx, cancel := h.within(ctx, autoCreateMillis)
	defer cancel()
	img := h.Store.Image()
	cfg := h.Config.Load()
	var commands []metadata.CreateTopic
	var total int64 // the partitions of all commands
	for _, name := range names {
		if img.Topic(name) != nil || kafka.CheckTopicName(name) != nil || name == kafka.ClusterMetadataTopic || !r.access.mayCreateTopic(name) {
			continue
		}
		if h.AwaitsFile != nil && h.AwaitsFile(name) {
			staleErr = kafka.ErrLeaderNotAvailable // all clients ask again after this one
			continue
		}
		cmd := metadata.CreateTopic{Name: name, ID: kafka.NewTopicID(), Partitions: -1, ReplicationFactor: -1,
			Internal: kafka.IsInternalTopic(name), Reason: reason(r, "auto-creation by Metadata")}
		if name == kafka.OffsetsTopic {
			cmd = group.OffsetsTopic(cfg, h.Store.Image().BrokerCount(), cmd.Reason)
		}
		cmd, err := h.asWanted(ctx, r, cmd)
		if err != nil {
			h.Logger.Info("topic not created", "topic", name, "error", err)
			if errors.Is(err, kafka.ErrRequestTimedOut) {
				staleErr = err
			}
			continue
		}
		partitions := partitionsOf(&cmd, cfg)
		if total += int64(partitions); checkPartitionLimit(img, cfg, total) != nil {
			break
		}
		if err := r.mutate(partitions); err != nil {
			h.Logger.Debug("topic not created", "topic", name, "error", err) // the client asks again
			break
		}
		commands = append(commands, cmd)
	}
	if len(commands) == 0 {
		return staleErr
	}
	for i, result := range metadata.CreateAll(ctx, h.Store, h.Clock, commands, false) {
		err := h.clientError("auto-create topic "+commands[i].Name, result.Err)
		if err != nil && !errors.Is(err, kafka.ErrRequestTimedOut) { // a common cause is that many clients create the topic at once
			_ = r.mutate(-partitionsOf(&commands[i], cfg))
		}
		switch {
		case err == nil:
			r.created = append(r.created, commands[i].Name)
		case errors.Is(err, kafka.ErrTopicAlreadyExists):
		case errors.Is(err, kafka.ErrRequestTimedOut):
			staleErr = err
			fallthrough
		default:
			h.Logger.Info("topic not created", "topic", commands[i].Name, "error", err)
		}
	}
	if err := h.waitApplied(ctx); err != nil {
		h.Logger.Warn("auto-created topics not ready", "error", err)
	}
	return staleErr
}

// absent returns the error for a topic that does not exist. INVALID_TOPIC_EXCEPTION is fatal to
// consumers, so that error is only for names that no topic can ever have, and not for names that
// collide with another topic.
func absent(name string) int16 {
	if err := kafka.CheckTopicName(name); err != nil {
		return kafka.CodeOf(err)
	}
	return kafka.ErrUnknownTopicOrPartition.Code
}

func (v *view) metadataTopic(topic *metadata.Topic, version int16) kmsg.MetadataResponseTopic {
	t := kmsg.NewMetadataResponseTopic()
	t.Topic, t.TopicID, t.IsInternal = &topic.Name, topic.ID, topic.Internal
	t.Partitions = make([]kmsg.MetadataResponseTopicPartition, 0, topic.Partitions.Len())
	for p := range topic.Partitions.All() {
		t.Partitions = append(t.Partitions, v.metadataPartition(topic, p, version))
	}
	return t
}

func (v *view) metadataPartition(topic *metadata.Topic, p *metadata.Partition, version int16) kmsg.MetadataResponseTopicPartition {
	mp := kmsg.NewMetadataResponseTopicPartition()
	mp.Partition, mp.LeaderEpoch = p.Index, int32(p.LeaderEpoch)
	mp.Replicas, mp.ISR, mp.OfflineReplicas = brokerIDs(p.Replicas), brokerIDs(p.ISR), v.offline(p.Replicas)
	if version == 0 { // only this version omits brokers that are not alive
		mp.Replicas, mp.ISR = v.onlyAlive(p.Replicas), v.onlyAlive(p.ISR)
	}
	if _, _, ok := v.address(p.Leader); !ok {
		mp.Leader = int32(kafka.NoLeader)
		mp.ErrorCode = kafka.ErrLeaderNotAvailable.Code
		if version >= 6 && v.broker(p.Leader) != nil {
			mp.ErrorCode = kafka.ErrListenerNotFound.Code
		}
		return mp
	}
	if v.vouched != nil && len(p.Replicas) > 1 && !v.vouched(topic, p.Index) { // an only replica cannot have been replaced
		mp.Leader, mp.ErrorCode = int32(kafka.NoLeader), kafka.ErrLeaderNotAvailable.Code
		return mp
	}
	mp.Leader = int32(p.Leader)
	if len(mp.Replicas) < len(p.Replicas) || len(mp.ISR) < len(p.ISR) {
		mp.ErrorCode = kafka.ErrReplicaNotAvailable.Code
	}
	return mp
}

func (v *view) onlyAlive(ids []kafka.BrokerID) []int32 {
	out := []int32{}
	for _, id := range ids {
		if v.alive(id) {
			out = append(out, int32(id))
		}
	}
	return out
}

func orNull(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}
