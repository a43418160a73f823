package topicapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/clusterapi"
	"chronik/internal/node/http/web"
)

// sizesMax is how long a silent node delays a response with sizes, until the node is fenced.
const sizesMax = 2 * time.Second

func (a *API) getTopicPartitions(r *web.Request) (any, error) {
	img := a.Metadata.Image()
	t, err := r.Topic(img, acl.Describe)
	if err != nil {
		return nil, err
	}
	q := web.Query{Values: r.URL.Query()}
	after, limit := q.Number("after", -1, -1, math.MaxInt32), q.Number("limit", web.PageDefault, 1, web.PageMax)
	if q.Err != nil {
		return nil, q.Err
	}
	found := a.gatherSizes(r, img, []*metadata.Topic{t}, after, limit)
	view := api.TopicPartitions{Topic: a.topicSummary(img, t, r.Permissions(acl.Topic)), Partitions: []api.SizedPartition{}, Missing: found.missing}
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
	return view, nil
}

func (a *API) getReplicaSizes(r *web.Request) (any, error) {
	q := web.Query{Values: r.URL.Query()}
	after, limit := q.Number("after", -1, -1, math.MaxInt32), q.Number("limit", 0, 0, web.PageMax)
	if len(q.Values["topic"]) > web.PageMax {
		q.Err = web.RefuseField("topic", "want at most %d topics", web.PageMax)
	}
	if q.Err != nil {
		return nil, q.Err
	}
	img, may := a.Metadata.Image(), r.Permissions(acl.Topic)
	var topics []*metadata.Topic
	for _, name := range slices.Compact(slices.Sorted(slices.Values(q.Values["topic"]))) {
		if t := img.Topic(name); t != nil && may(acl.Describe, name) {
			topics = append(topics, t)
		}
	}
	return a.replicaSizes(topics, after, limit), nil
}

// replicaSizes sums up this node's replicas, and lists those of the partitions after+1 to
// after+limit.
func (a *API) replicaSizes(topics []*metadata.Topic, after, limit int) api.ReplicaSizes {
	view := api.ReplicaSizes{Node: a.NodeID, Topics: []api.TopicReplicas{}}
	for _, t := range topics {
		sum := api.TopicReplicas{Topic: t.Name, Replicas: []api.ReplicaSize{}}
		for p := range t.Partitions.All() {
			if !slices.Contains(p.Replicas, a.NodeID) {
				continue
			}
			local, err := a.Replicas.Partition(t.TopicPartition(p.Index))
			if err != nil { // not opened yet
				continue
			}
			size := api.ReplicaSize{Partition: p.Index, DiskBytes: local.Size(), Start: kafka.NoOffset, End: kafka.NoOffset}
			if end, known := local.KnownHighWatermark(); known && p.Leader == a.NodeID {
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
func (a *API) gatherSizes(r *web.Request, img *metadata.Image, topics []*metadata.Topic, after, limit int) gatheredSizes {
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
	nodes := slices.Sorted(maps.Keys(holders))
	responses, errs := make([]api.ReplicaSizes, len(nodes)), make([]error, len(nodes))
	var asking sync.WaitGroup
	for i, id := range nodes {
		switch b := img.Broker(id); {
		case id == a.NodeID && a.Replicas != nil:
			responses[i] = a.replicaSizes(topics, after, limit)
		case b == nil || b.Fenced:
			errs[i] = errors.New("it is not live")
		default:
			asking.Go(func() { errs[i] = r.Client.Get(ctx, id, "/v1/replica-sizes?"+query.Encode(), &responses[i]) })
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
	v := api.SizedPartition{PartitionView: clusterapi.PartitionView(p), Start: kafka.NoOffset, End: kafka.NoOffset, DiskBytes: []int64{}}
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
