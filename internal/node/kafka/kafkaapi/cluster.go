package kafkaapi

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// describeCluster (key 60, KIP-700).
//
//	1   brokers or controllers (KIP-919)
//	2   fenced brokers
func (h *Handlers) describeCluster(_ context.Context, r *Request, req *kmsg.DescribeClusterRequest, resp *kmsg.DescribeClusterResponse) {
	const brokers = 1
	resp.EndpointType = brokers
	resp.ControllerID = -1
	resp.ClusterAuthorizedOperations = notRequested
	if r.Version >= 1 && req.EndpointType != brokers {
		err := kafka.ErrUnsupportedEndpointType.With("unknown endpoint type %d", req.EndpointType)
		if req.EndpointType == 2 {
			err = kafka.ErrMismatchedEndpointType.With("controllers have no separate endpoints: use --bootstrap-server with this address")
		}
		resp.ErrorCode, resp.ErrorMessage = err.Code, kafka.Message(err)
		return
	}
	v := h.view(r.Conn)
	resp.ClusterID = v.img.ClusterID()
	resp.ControllerID = h.controller(&v)
	if req.IncludeClusterAuthorizedOperations {
		resp.ClusterAuthorizedOperations = r.access.authorizedCluster()
	}
	for b := range v.img.Brokers() {
		addr, rack, ok := v.address(b.ID)
		if !ok || b.Fenced && (r.Version < 2 || !req.IncludeFencedBrokers) {
			continue
		}
		resp.Brokers = append(resp.Brokers, kmsg.DescribeClusterResponseBroker{
			NodeID: int32(b.ID), Host: addr.Host, Port: addr.Port, Rack: orNull(rack), IsFenced: b.Fenced})
	}
}

// unregisterBroker (key 64) removes a broker permanently. A live broker would register again, so it
// is refused.
func (h *Handlers) unregisterBroker(ctx context.Context, r *Request, req *kmsg.UnregisterBrokerRequest, resp *kmsg.UnregisterBrokerResponse) {
	id := kafka.BrokerID(req.BrokerID)
	err := r.access.checkCluster(acl.Alter)
	if err == nil {
		err = h.CheckStopped(id)
	}
	if err == nil {
		err = h.Store.UnregisterBroker(ctx, id)
	}
	resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
}

// staleView refuses an operator's request whose answer depends on which brokers are live.
func (h *Handlers) staleView() error {
	return kafka.ErrRequestTimedOut.With("node %d reaches no controller, so its view of the cluster is stale: "+
		"ask another node, or start more voters; if a majority is lost for good, see 'chronik recover --help'", h.NodeID)
}

// CheckStopped returns an error if the broker is live. A live broker cannot be unregistered,
// because it would register again.
func (h *Handlers) CheckStopped(id kafka.BrokerID) error {
	if h.stale() {
		return h.staleView()
	}
	if b := h.Store.Image().Broker(id); b != nil && !b.Fenced {
		return kafka.ErrInvalidRequest.With("broker %d is live: stop it first", id)
	}
	return nil
}

// LevelFeature is the name of the cluster's level (package compat) as a feature (KIP-584).
const LevelFeature = "chronik.level"

// updateFeatures (key 57, KIP-584). Only [LevelFeature] can change; the other features follow it.
//
//	1   ValidateOnly
//	2   no results for single features
func (h *Handlers) updateFeatures(ctx context.Context, r *Request, req *kmsg.UpdateFeaturesRequest, resp *kmsg.UpdateFeaturesResponse) {
	ctx, cancel := h.within(ctx, req.TimeoutMillis)
	defer cancel()
	err := r.access.checkCluster(acl.Alter)
	if err == nil {
		err = h.raiseLevel(ctx, r, req)
	}
	if r.Version >= 2 || err != nil { // as in Kafka 4, any error fails the whole request, in all versions
		resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
		return
	}
	for _, u := range req.FeatureUpdates {
		resp.Results = append(resp.Results, kmsg.UpdateFeaturesResponseResult{Feature: u.Feature})
	}
}

// raiseLevel applies the whole request or nothing. Features that have the requested version already
// are accepted, as in Kafka.
func (h *Handlers) raiseLevel(ctx context.Context, r *Request, req *kmsg.UpdateFeaturesRequest) error {
	if len(req.FeatureUpdates) == 0 {
		return kafka.ErrInvalidRequest.With("no feature given")
	}
	to := compat.Level(-1)
	for i, u := range req.FeatureUpdates {
		if slices.ContainsFunc(req.FeatureUpdates[:i], func(o kmsg.UpdateFeaturesRequestFeatureUpdate) bool { return o.Feature == u.Feature }) {
			return kafka.ErrInvalidRequest.With("feature %q is given twice", u.Feature)
		}
		if err := h.checkFeature(r, u); err != nil {
			return err
		}
		if u.Feature == LevelFeature {
			to = compat.Level(u.MaxVersionLevel)
		}
	}
	if to < 0 {
		return nil
	}
	_, err := h.Store.RaiseLevel(ctx, to, r.Version >= 1 && req.ValidateOnly)
	return err
}

func (h *Handlers) checkFeature(r *Request, u kmsg.UpdateFeaturesRequestFeatureUpdate) error {
	img := h.Store.Image()
	const upgrade = 1 // 2 and 3 are downgrades
	switch at := slices.IndexFunc(features(img), func(f feature) bool { return f.name == u.Feature }); {
	case at < 0:
		return kafka.ErrInvalidUpdateVersion.With("unknown feature %q; the features are group.version, share.version, streams.version, transaction.version and %s",
			u.Feature, LevelFeature)
	case u.MaxVersionLevel < 0 || r.Version >= 1 && (u.UpgradeType < upgrade || u.UpgradeType > 3):
		return kafka.ErrInvalidUpdateVersion.With("feature %q: invalid version %d or upgrade type %d", u.Feature, u.MaxVersionLevel, u.UpgradeType)
	case u.Feature == LevelFeature && r.Version >= 1 && u.UpgradeType != upgrade && compat.Level(u.MaxVersionLevel) > img.Level():
		return kafka.ErrInvalidUpdateVersion.With("%s is %d and cannot be downgraded to %d", LevelFeature, img.Level(), u.MaxVersionLevel)
	case u.Feature != LevelFeature && u.MaxVersionLevel != features(img)[at].finalized:
		return kafka.ErrInvalidUpdateVersion.With("feature %q has version %d, which follows from %s and cannot be changed itself",
			u.Feature, features(img)[at].finalized, LevelFeature)
	}
	return nil
}

const (
	// quorumListener is the listener of the addresses at which voters reach each other. Java
	// clients require capital letters.
	quorumListener = "CLUSTER"
	// removeVoterMillis limits a RemoveRaftVoter request, which has no timeout of its own.
	removeVoterMillis = 15_000
)

// describeQuorum (key 55, KIP-595) returns the controller's voters and learners.
//
//	1   times of the last fetch (KIP-836)
//	2   directories, nodes, error messages (KIP-853)
func (h *Handlers) describeQuorum(ctx context.Context, r *Request, req *kmsg.DescribeQuorumRequest, resp *kmsg.DescribeQuorumResponse) {
	ctx, cancel := h.within(ctx, barrierMillis)
	defer cancel()
	if err := r.access.checkCluster(acl.Describe); err != nil {
		resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
		return
	}
	var quorum *metadata.Quorum
	for _, t := range req.Topics {
		rt := kmsg.DescribeQuorumResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			row := kmsg.DescribeQuorumResponseTopicPartition{Partition: p.Partition}
			if t.Topic != kafka.ClusterMetadataTopic || p.Partition != 0 {
				err := kafka.ErrUnknownTopicOrPartition.With("only %s-0 has a quorum", kafka.ClusterMetadataTopic)
				row.ErrorCode, row.ErrorMessage = err.Code, kafka.Message(err)
				rt.Partitions = append(rt.Partitions, row)
				continue
			}
			if quorum == nil {
				q, err := h.Store.DescribeQuorum(ctx)
				if err = h.clientError("describe quorum", err); err != nil {
					resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
					return
				}
				quorum, resp.Nodes = &q, quorumNodes(q)
			}
			fillQuorum(&row, *quorum)
			rt.Partitions = append(rt.Partitions, row)
		}
		resp.Topics = append(resp.Topics, rt)
	}
}

// fillQuorum fills in the quorum's state. It converts offsets to Kafka's exclusive end offsets.
func fillQuorum(row *kmsg.DescribeQuorumResponseTopicPartition, q metadata.Quorum) {
	row.LeaderID, row.LeaderEpoch, row.HighWatermark = int32(q.Leader), int32(q.Term), int64(q.Committed)+1
	for _, m := range q.Members {
		state := kmsg.DescribeQuorumResponseTopicPartitionReplicaState{ReplicaID: int32(m.ID), ReplicaDirectoryID: m.Directory, LogEndOffset: -1,
			LastFetchTimestamp: timestamp(m.Heard), LastCaughtUpTimestamp: timestamp(m.CaughtUp)}
		if m.End > 0 {
			state.LogEndOffset = int64(m.End) + 1
		}
		if m.Votes {
			row.CurrentVoters = append(row.CurrentVoters, state)
		} else {
			row.Observers = append(row.Observers, state)
		}
	}
}

func quorumNodes(q metadata.Quorum) []kmsg.DescribeQuorumResponseNode {
	nodes := []kmsg.DescribeQuorumResponseNode{}
	for i, m := range q.Members {
		host, port, err := config.SplitHostPort(m.Address)
		if err != nil || i > 0 && q.Members[i-1].ID == m.ID { // a single node has no address; a replaced disk is a separate member
			continue
		}
		nodes = append(nodes, kmsg.DescribeQuorumResponseNode{NodeID: int32(m.ID),
			Listeners: []kmsg.DescribeQuorumResponseNodeListener{{Name: quorumListener, Host: host, Port: uint16(port)}}})
	}
	return nodes
}

// timestamp returns a time as Kafka sends it; -1 for the zero time.
func timestamp(t time.Time) int64 {
	if t.IsZero() {
		return -1
	}
	return t.UnixMilli()
}

// addRaftVoter (key 80, KIP-853). The voter's address comes from the broker's registration, not
// from the request.
//
//	1   AckWhenCommitted (KIP-1186)
func (h *Handlers) addRaftVoter(ctx context.Context, r *Request, req *kmsg.AddRaftVoterRequest, resp *kmsg.AddRaftVoterResponse) {
	cmd := metadata.ChangeVoter{ID: kafka.BrokerID(req.VoterID), Directory: req.VoterDirectoryID, Add: true, Reason: reason(r, "AddRaftVoter")}
	err := h.changeVoter(ctx, r, req.ClusterID, req.TimeoutMillis, cmd, r.Version < 1 || req.AckWhenCommitted)
	resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
}

// removeRaftVoter (key 81, KIP-853). The controller does not make the broker a voter again by
// itself.
func (h *Handlers) removeRaftVoter(ctx context.Context, r *Request, req *kmsg.RemoveRaftVoterRequest, resp *kmsg.RemoveRaftVoterResponse) {
	cmd := metadata.ChangeVoter{ID: kafka.BrokerID(req.VoterID), Directory: req.VoterDirectoryID, Reason: reason(r, "RemoveRaftVoter")}
	err := h.changeVoter(ctx, r, req.ClusterID, removeVoterMillis, cmd, true)
	resp.ErrorCode, resp.ErrorMessage = codeAndText(err)
}

func (h *Handlers) changeVoter(ctx context.Context, r *Request, clusterID *string, millis int32, cmd metadata.ChangeVoter, wait bool) error {
	if err := r.access.checkCluster(acl.Alter); err != nil {
		return err
	}
	if id := h.Store.Image().ClusterID(); clusterID != nil && *clusterID != id {
		return kafka.ErrInconsistentClusterID.With("this is cluster %s, not %s", id, *clusterID)
	}
	if cmd.ID < 0 || cmd.Directory == [16]byte{} {
		return kafka.ErrInvalidRequest.With("the request lacks the ID or the directory ID of the voter")
	}
	ctx, cancel := h.within(ctx, millis)
	defer cancel()
	return h.clientError("change of the voters", h.Store.ChangeVoter(ctx, cmd, wait))
}
