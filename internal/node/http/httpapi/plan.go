package httpapi

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/rebalance"
)

// planFor returns the plan that the parameters of GET /v1/rebalance describe, and the cluster state
// on which the plan is based. The plan is for the current cluster, or assumes a drain, the end of a
// drain, a lost node, another replication factor or the move of a partition.
func planFor(c rebalance.Cluster, q url.Values) (rebalance.Cluster, rebalance.Plan, error) {
	if name := q.Get("topic"); name != "" {
		topic, err := findTopic(c.Image, name)
		if err != nil {
			return c, rebalance.Plan{}, kafka.ErrUnknownTopicOrPartition.With("%v", err)
		}
		if q.Has("partition") {
			plan, err := planMove(c, topic, q)
			return c, plan, err
		}
		replicas, err := strconv.ParseInt(q.Get("replicas"), 10, 16)
		if err != nil || replicas < 1 {
			return c, rebalance.Plan{}, refuseField("replicas", "want a number of at least 1, not %q", q.Get("replicas"))
		}
		plan, err := rebalance.Resize(c, topic, int(replicas))
		if err != nil {
			return c, plan, refuse(http.StatusConflict, kafka.ErrInvalidReplicationFactor.With("%v", err))
		}
		return c, plan, nil
	}
	offset, to := c.Image.Offset(), kafka.NoLeader
	for _, change := range []string{"to", "drain", "undrain", "lost"} {
		for _, text := range q[change] {
			id, err := brokerNamed(c.Image, text)
			if err != nil {
				return c, rebalance.Plan{}, refuse(http.StatusBadRequest, kafka.ErrBrokerIDNotRegistered.With("%v", err))
			}
			switch change {
			case "to":
				to = id
			case "lost":
				c.Lost[id] = true
			default:
				c = withDrain(c, id, change == "drain", to)
			}
		}
	}
	plan := rebalance.Make(c)
	plan.Offset = offset
	return c, plan, nil
}

// withDrain returns the cluster as it would be if the broker were draining, to the given broker or
// to any broker, or had stopped draining.
func withDrain(c rebalance.Cluster, id kafka.BrokerID, drains bool, to kafka.BrokerID) rebalance.Cluster {
	m := &pb.ConfigChanged{ResourceType: int32(metadata.BrokerResource), ResourceName: strconv.Itoa(int(id))}
	if drains {
		m.Set = []*pb.ConfigEntry{{Key: metadata.DrainKey, Value: "true"}, {Key: metadata.DrainToKey, Value: strconv.Itoa(int(to))}}
	} else {
		m.Removed = []string{metadata.DrainKey, metadata.DrainToKey}
	}
	c.Image, _ = c.Image.Apply(c.Image.Offset()+1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_ConfigChanged{ConfigChanged: m}}}})
	return c
}

// planMove plans the move of one partition to the brokers in the parameter "to", or its
// cancellation with cancel=true.
func planMove(c rebalance.Cluster, topic *metadata.Topic, q url.Values) (plan rebalance.Plan, err error) {
	index, err := strconv.ParseInt(q.Get("partition"), 10, 32)
	if err != nil {
		return plan, refuseField("partition", "want a number, not %q", q.Get("partition"))
	}
	move := metadata.Reassign{Partition: topic.TopicPartition(int32(index)), Base: metadata.AnyPartitionEpoch, Placement: metadata.Place}
	for text := range strings.SplitSeq(q.Get("to"), ",") {
		if q.Get("cancel") == "true" {
			break
		}
		id, err := strconv.ParseInt(text, 10, 32)
		if err != nil {
			return plan, refuseField("to", "want the IDs of brokers, not %q", q.Get("to"))
		}
		move.Replicas = append(move.Replicas, kafka.BrokerID(id))
	}
	return planReassign(c, move)
}

// planReassign plans a move or its cancellation. It applies the controller's rules.
func planReassign(c rebalance.Cluster, move metadata.Reassign) (plan rebalance.Plan, err error) {
	d, err := decide.State{Image: c.Image}.Decide(metadata.ReassignPartitions{Partitions: []metadata.Reassign{move}})
	if err == nil {
		err = d.Answer(c.Image).([]error)[0]
	}
	if err != nil {
		return plan, err
	}
	to := move.Replicas
	if to == nil {
		to = c.Image.Partition(move.Partition).Reassignment.Original
	}
	return rebalance.Assign(c, move.Partition, to), nil
}

// brokerNamed returns the registered broker with an ID.
func brokerNamed(img *metadata.Image, text string) (kafka.BrokerID, error) {
	id, err := strconv.ParseInt(text, 10, 32)
	if err == nil && img.Broker(kafka.BrokerID(id)) != nil {
		return kafka.BrokerID(id), nil
	}
	var ids []string
	for b := range img.Brokers() {
		ids = append(ids, strconv.Itoa(int(b.ID)))
	}
	return 0, fmt.Errorf("there is no node %s; the nodes are %s", text, strings.Join(ids, ", "))
}
