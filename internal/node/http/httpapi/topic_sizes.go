package httpapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

// sizesMax is how long a silent node delays a response with sizes, until the node is fenced.
const sizesMax = 2 * time.Second

func getTopicPartitions(c *Components, r *http.Request) (any, int, error) {
	if c.API == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	img := c.Metadata.Image()
	t, status, err := c.topicWithRight(r, img, acl.Describe)
	if err != nil {
		return nil, status, err
	}
	q := queryReader{Values: r.URL.Query()}
	after, limit := q.number("after", -1, -1, math.MaxInt32), q.number("limit", summariesDefault, 1, summariesMax)
	if q.err != nil {
		return nil, statusRefused, q.err
	}
	found := c.gatherSizes(r, img, []*metadata.Topic{t}, after, limit)
	view := api.TopicPartitions{Topic: c.topicSummary(img, t, c.topicRights(r)), Partitions: []api.SizedPartition{}, Missing: found.missing}
	view.MinInsync = img.MinInsyncReplicas(t, view.Topic.Replicas)
	found.addTo(&view.Topic)
	for p := range t.Partitions.All() {
		if int(p.Index) > after+limit {
			view.Next = strconv.Itoa(after + limit)
			break
		}
		if int(p.Index) > after {
			view.Partitions = append(view.Partitions, found.partition(t.Name, p))
		}
	}
	return view, 0, nil
}

func getReplicaSizes(c *Components, r *http.Request) (any, int, error) {
	q := queryReader{Values: r.URL.Query()}
	after, limit := q.number("after", -1, -1, math.MaxInt32), q.number("limit", 0, 0, summariesMax)
	if len(q.Values["topic"]) > summariesMax {
		q.err = refuseField("topic", "want at most %d topics", summariesMax)
	}
	if q.err != nil {
		return nil, statusRefused, q.err
	}
	if c.API == nil || c.Replicas == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	img, may := c.Metadata.Image(), c.topicRights(r)
	var topics []*metadata.Topic
	for _, name := range slices.Compact(slices.Sorted(slices.Values(q.Values["topic"]))) {
		if t := img.Topic(name); t != nil && may(acl.Describe, name) {
			topics = append(topics, t)
		}
	}
	return c.replicaSizes(topics, after, limit), 0, nil
}

// replicaSizes sums up this node's replicas, and lists those of the limit partitions after after.
func (c *Components) replicaSizes(topics []*metadata.Topic, after, limit int) api.ReplicaSizes {
	view := api.ReplicaSizes{Node: c.NodeID, Topics: []api.TopicReplicas{}}
	for _, t := range topics {
		sum := api.TopicReplicas{Topic: t.Name, Replicas: []api.ReplicaSize{}}
		for p := range t.Partitions.All() {
			if !slices.Contains(p.Replicas, c.NodeID) {
				continue
			}
			local, err := c.Replicas.Partition(t.TopicPartition(p.Index))
			if err != nil { // not opened yet
				continue
			}
			size := api.ReplicaSize{Partition: p.Index, DiskBytes: local.Size(), Start: kafka.NoOffset, End: kafka.NoOffset}
			if end, known := local.KnownHighWatermark(); known && p.Leader == c.NodeID {
				size.Start, size.End = min(local.LogStart(), end), end
				sum.Leads++
				sum.Offsets += int64(size.End - size.Start)
			}
			sum.DiskBytes += size.DiskBytes
			if int(p.Index) > after && int(p.Index) <= after+limit {
				sum.Replicas = append(sum.Replicas, size)
			}
		}
		view.Topics = append(view.Topics, sum)
	}
	return view
}

// gatheredSizes are the responses of the nodes, by topic and node.
type gatheredSizes struct {
	topics  map[string]map[kafka.BrokerID]api.TopicReplicas
	missing []string
}

// gatherSizes is replicaSizes on all nodes that have replicas of the topics.
func (c *Components) gatherSizes(r *http.Request, img *metadata.Image, topics []*metadata.Topic, after, limit int) gatheredSizes {
	found := gatheredSizes{topics: map[string]map[kafka.BrokerID]api.TopicReplicas{}, missing: []string{}}
	query := url.Values{"after": {strconv.Itoa(after)}, "limit": {strconv.Itoa(limit)}}
	holders := map[kafka.BrokerID]bool{}
	for _, t := range topics {
		query.Add("topic", t.Name)
		found.topics[t.Name] = map[kafka.BrokerID]api.TopicReplicas{}
		for p := range t.Partitions.All() {
			for _, id := range p.Replicas {
				holders[id] = true
			}
		}
	}
	ctx, cancel := context.WithTimeout(r.Context(), sizesMax)
	defer cancel()
	nodes, client := slices.Sorted(maps.Keys(holders)), clientFor(r)
	responses, errs := make([]api.ReplicaSizes, len(nodes)), make([]error, len(nodes))
	var asking sync.WaitGroup
	for i, id := range nodes {
		switch b := img.Broker(id); {
		case id == c.NodeID && c.Replicas != nil:
			responses[i] = c.replicaSizes(topics, after, limit)
		case b == nil || b.Fenced:
			errs[i] = errors.New("it is not live")
		default:
			asking.Go(func() { errs[i] = c.getFrom(ctx, id, client, "/v1/replica-sizes?"+query.Encode(), &responses[i]) })
		}
	}
	asking.Wait()
	for i, id := range nodes {
		if errs[i] != nil {
			found.missing = append(found.missing, fmt.Sprintf("sizes and offsets do not include node %d: %v", id, errs[i]))
		}
		for _, t := range responses[i].Topics {
			if byNode := found.topics[t.Topic]; byNode != nil {
				byNode[id] = t
			}
		}
	}
	return found
}

func (g gatheredSizes) addTo(s *api.TopicSummary) {
	leads := 0
	for _, t := range g.topics[s.Name] {
		s.DiskBytes += t.DiskBytes
		s.Offsets += t.Offsets
		leads += t.Leads
	}
	s.Partial = leads < s.Partitions
}

func (g gatheredSizes) partition(topic string, p *metadata.Partition) api.SizedPartition {
	v := api.SizedPartition{PartitionView: partitionView(p), Start: kafka.NoOffset, End: kafka.NoOffset, DiskBytes: []int64{}}
	for _, id := range p.Replicas {
		replicas := g.topics[topic][id].Replicas
		i, found := slices.BinarySearchFunc(replicas, p.Index, func(r api.ReplicaSize, index int32) int { return int(r.Partition - index) })
		if !found {
			v.DiskBytes = append(v.DiskBytes, -1)
			continue
		}
		v.DiskBytes = append(v.DiskBytes, replicas[i].DiskBytes)
		if id == p.Leader {
			v.Start, v.End = replicas[i].Start, replicas[i].End
		}
	}
	return v
}
