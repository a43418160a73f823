package moveapi

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/rebalance"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

// releaseOf returns the release that the parameters of GET /v1/rebalance describe; nil for none.
func releaseOf(img *metadata.Image, q url.Values) (*api.Release, error) {
	if !q.Has("release") && !q.Has("release_node") && !q.Has("release_all") {
		return nil, nil
	}
	r := &api.Release{Partitions: q["release"], All: q.Get("release_all") == "true"}
	for _, text := range q["release_node"] {
		id, err := web.FindNode(img, text)
		if err != nil {
			return nil, err
		}
		r.Nodes = append(r.Nodes, id)
	}
	return r, nil
}

// placedIn returns the placed partitions and emptied nodes among the partitions and nodes that the
// release names.
func placedIn(img *metadata.Image, r *api.Release) (api.PlacedView, error) {
	v := api.PlacedView{Topics: []api.PlacedTopicView{}, Emptied: []kafka.BrokerID{}}
	named, err := namedIn(img, r)
	if err != nil {
		return v, err
	}
	isNamed := func(id kafka.BrokerID) bool { return slices.Contains(r.Nodes, id) }
	for topic := range img.Topics() {
		var partitions []int32
		whole := r.All || named[topic.TopicPartition(-1)]
		for p := range topic.Partitions.All() {
			if p.Placed() && (whole || named[topic.TopicPartition(p.Index)] || slices.ContainsFunc(p.Vacated(), isNamed)) {
				partitions = append(partitions, p.Index)
			}
		}
		if len(partitions) > 0 {
			v.Topics = append(v.Topics, api.PlacedTopicView{Name: topic.Name, Partitions: partitions})
		}
	}
	for b := range img.Brokers() {
		if img.Emptied(b.ID) && (r.All || isNamed(b.ID)) {
			v.Emptied = append(v.Emptied, b.ID)
		}
	}
	return v, nil
}

// namedIn returns the named partitions, with partition -1 for a whole topic. It refuses unknown
// names.
func namedIn(img *metadata.Image, r *api.Release) (map[kafka.TopicPartition]bool, error) {
	if !r.All && len(r.Partitions)+len(r.Nodes) == 0 {
		return nil, web.RefuseField("release", "want partitions, nodes or all")
	}
	for _, id := range r.Nodes {
		if _, err := web.FindNode(img, strconv.Itoa(int(id))); err != nil {
			return nil, err
		}
	}
	named := map[kafka.TopicPartition]bool{}
	for _, text := range r.Partitions {
		name, number, single := strings.Cut(text, "/")
		topic, err := web.FindTopic(img, name)
		if err != nil {
			return nil, err
		}
		index := int64(-1)
		if single {
			if index, err = strconv.ParseInt(number, 10, 32); err != nil || topic.Partitions.At(int32(index)) == nil {
				return nil, kafka.ErrUnknownTopicOrPartition.With("topic %s has no partition %q, only 0 to %d", name, number, topic.Partitions.Len()-1)
			}
		}
		named[topic.TopicPartition(int32(index))] = true
	}
	return named, nil
}

func releases(img *metadata.Image, v api.PlacedView) (all []metadata.Reassign) {
	for _, t := range v.Topics {
		for _, index := range t.Partitions {
			all = append(all, metadata.Releasing(img.Topic(t.Name).TopicPartition(index)))
		}
	}
	return all
}

// withRelease returns the cluster as it would be after the release that the parameters describe,
// and the released partitions and nodes. It applies the controller's checks.
func withRelease(c rebalance.Cluster, q url.Values) (rebalance.Cluster, *api.PlacedView, error) {
	r, err := releaseOf(c.Image, q)
	if r == nil {
		return c, nil, err
	}
	v, err := placedIn(c.Image, r)
	if err != nil {
		return c, nil, err
	}
	var commands []any
	if len(v.Topics) > 0 {
		commands = append(commands, metadata.ReassignPartitions{Partitions: releases(c.Image, v)})
	}
	for _, id := range v.Emptied {
		commands = append(commands, metadata.SetConfig{Resource: metadata.BrokerConfig(id), Values: map[string]*string{metadata.EmptiedKey: nil}})
	}
	for _, command := range commands {
		d, err := decide.State{Image: c.Image}.Decide(command)
		if err != nil {
			return c, nil, err
		}
		c.Image, _ = c.Image.Apply(c.Image.Offset()+1, &pb.Entry{Records: d.Records})
	}
	return c, &v, nil
}

func (a *API) release(ctx context.Context, r *web.Request, release *api.Release) (v api.ResultView, err error) {
	if err := r.Needs(acl.Alter); err != nil {
		return v, err
	}
	a.CatchUp(ctx)
	img := a.Metadata.Image()
	placed, err := placedIn(img, release)
	if err != nil {
		return v, err
	}
	if _, err := a.reassign(ctx, r, img, releases(img, placed)); err != nil {
		return v, err
	}
	for _, id := range placed.Emptied {
		if err := r.Admin().SetConfig(ctx, admin.Broker, strconv.Itoa(int(id)), map[string]*string{metadata.EmptiedKey: nil}); err != nil {
			return v, err
		}
	}
	return api.ResultView{Released: &placed}, nil
}
