package httpapi

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

func clusterView(c *Components) api.ClusterView {
	img, status, releases := c.Metadata.Image(), c.Metadata.Status(), c.Metadata.Releases()
	voters, learners := quorum(img, c.NodeID)
	health, counts := survey(img)
	v := api.ClusterView{
		ClusterID: img.ClusterID(), Node: c.NodeID, Controller: status.Leader, Term: status.Term, Offset: int64(img.Offset()), Level: img.Level(),
		Voters: voters, Learners: orEmpty(learners), Brokers: []api.BrokerView{}, Topics: img.TopicCount(), Health: health,
	}
	if c.BucketProblems != nil {
		v.BucketProblems = c.BucketProblems()
	}
	for b := range img.Brokers() {
		n := counts[b.ID]
		view := api.BrokerView{
			ID: b.ID, State: api.StateLive, Why: b.Reason, Since: b.Since, Epoch: b.Epoch, Rack: b.Rack, Endpoints: []api.EndpointView{},
			Cluster: b.ClusterAddress, Voter: slices.Contains(voters, b.ID),
			Draining: img.Draining(b.ID), Cordoned: img.Cordoned(b.ID), Emptied: img.Emptied(b.ID),
			Leads: n.led.Partitions, Replicas: n.replicas, InSync: n.inSync, OnlyCopies: n.alone,
		}
		if b.Fenced {
			view.State = api.StateFenced
		}
		for _, e := range img.Advertised(b) {
			view.Endpoints = append(view.Endpoints, api.EndpointView(e))
		}
		if r, ok := releases[b.ID]; ok {
			view.Release = &api.ReleaseView{Name: r.Name, Lowest: r.Lowest, Highest: r.Highest}
		}
		if b.ID == c.NodeID {
			view.Offset, view.Level = &v.Offset, &v.Level
			view.IgnoresRules = c.API != nil && c.API.Authorizer == nil && img.ACLs().Len() > 0
		}
		v.Brokers = append(v.Brokers, view)
	}
	return v
}

// quorum returns the brokers that commit the metadata, and the brokers that only receive the
// metadata, both sorted.
func quorum(img *metadata.Image, self kafka.BrokerID) (voters, learners []kafka.BrokerID) {
	for _, v := range img.Voters() {
		voters = append(voters, v.ID)
	}
	if len(voters) == 0 { // a single node records no voters
		voters = []kafka.BrokerID{self}
	}
	slices.Sort(voters)
	for b := range img.Brokers() {
		if !slices.Contains(voters, b.ID) {
			learners = append(learners, b.ID)
		}
	}
	return voters, learners
}

// brokerCounts are the partitions of one broker.
type brokerCounts struct {
	led              api.Health // Offline is always 0
	replicas, inSync int
	alone            int // partitions whose only copy is on the broker
}

// onlyCopy reports whether no other broker is known to have all acknowledged records of the
// partition.
func onlyCopy(p *metadata.Partition, id kafka.BrokerID) bool {
	only := []kafka.BrokerID{id}
	return slices.Equal(p.ISR, only) || len(p.ISR) == 0 && slices.Equal(p.ELR, only)
}

// survey counts the partitions of the cluster and of each broker.
func survey(img *metadata.Image) (api.Health, map[kafka.BrokerID]brokerCounts) {
	var all api.Health
	counts := map[kafka.BrokerID]brokerCounts{}
	for t := range img.Topics() {
		for p := range t.Partitions.All() {
			addHealth(&all, img, t, p)
			for _, id := range p.Replicas {
				n := counts[id]
				n.replicas++
				if slices.Contains(p.ISR, id) {
					n.inSync++
				}
				if onlyCopy(p, id) {
					n.alone++
				}
				if p.Leader == id {
					addHealth(&n.led, img, t, p)
				}
				counts[id] = n
			}
		}
	}
	return all, counts
}

// addHealth counts a partition in h.
func addHealth(h *api.Health, img *metadata.Image, t *metadata.Topic, p *metadata.Partition) {
	h.Partitions++
	if len(p.Settled(p.ISR)) < len(p.Settled(p.Replicas)) {
		h.UnderReplicated++
	}
	if img.UnderMinInsync(t, p) {
		h.UnderMinISR++
	}
	if p.Leader == kafka.NoLeader {
		h.Offline++
	}
}

func topicView(img *metadata.Image, t *metadata.Topic) api.TopicView {
	v := api.TopicView{Name: t.Name, ID: t.ID.String(), Internal: t.Internal, Config: t.Config, ForkOf: kafkaapi.ForkSource(img, t)}
	if v.Config == nil {
		v.Config = map[string]string{}
	}
	for p := range t.Partitions.All() {
		addHealth(&v.Health, img, t, p)
		if p.Index == 0 {
			v.Replicas = p.ReplicationFactor()
		}
	}
	return v
}

func topicsView(img *metadata.Image, after string, limit int, visible func(topic string) bool) api.TopicsView {
	v := api.TopicsView{Offset: int64(img.Offset()), Topics: []api.TopicView{}}
	for t := range img.Topics() {
		if t.Name <= after || !visible(t.Name) {
			continue
		}
		if len(v.Topics) == limit {
			v.Next = v.Topics[limit-1].Name
			break
		}
		v.Topics = append(v.Topics, topicView(img, t))
	}
	return v
}

func topicDetail(img *metadata.Image, t *metadata.Topic) api.TopicDetail {
	v := api.TopicDetail{TopicView: topicView(img, t), Detail: []api.PartitionView{}}
	v.MinInsync = img.MinInsyncReplicas(t, v.Replicas)
	for p := range t.Partitions.All() {
		v.Detail = append(v.Detail, partitionView(p))
	}
	return v
}

func partitionView(p *metadata.Partition) api.PartitionView {
	v := api.PartitionView{
		Partition: p.Index, Leader: p.Leader, LeaderEpoch: p.LeaderEpoch,
		PartitionEpoch: p.PartitionEpoch, Replicas: orEmpty(p.Replicas), ISR: orEmpty(p.ISR),
		ELR: orEmpty(p.ELR), Target: nil, Bucket: nil, Placed: p.Placed(),
	}
	if p.Tier != nil {
		v.Bucket = &api.BucketView{Start: p.Tier.Start, End: p.Tier.End, Objects: p.Tier.Objects, Bytes: p.Tier.Bytes}
	}
	if p.Reassignment != nil {
		v.Target = p.Reassignment.Target
	}
	return v
}

// orEmpty avoids null in JSON.
func orEmpty[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}
