package kafkaapi

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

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
		resp.ErrorCode, resp.ErrorMessage = kafka.CodeOf(err), kafka.Message(err)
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
					resp.ErrorCode, resp.ErrorMessage = kafka.CodeOf(err), kafka.Message(err)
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

// fillQuorum converts offsets to Kafka's, which are exclusive.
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
	resp.ErrorCode, resp.ErrorMessage = kafka.CodeOf(err), kafka.Message(err)
}

// removeRaftVoter (key 81, KIP-853). The controller does not make the broker a voter again by
// itself.
func (h *Handlers) removeRaftVoter(ctx context.Context, r *Request, req *kmsg.RemoveRaftVoterRequest, resp *kmsg.RemoveRaftVoterResponse) {
	cmd := metadata.ChangeVoter{ID: kafka.BrokerID(req.VoterID), Directory: req.VoterDirectoryID, Reason: reason(r, "RemoveRaftVoter")}
	err := h.changeVoter(ctx, r, req.ClusterID, removeVoterMillis, cmd, true)
	resp.ErrorCode, resp.ErrorMessage = kafka.CodeOf(err), kafka.Message(err)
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
