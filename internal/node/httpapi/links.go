package httpapi

import (
	"cmp"
	"errors"
	"net/http"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/api"
	"chronik/internal/remote/link"
)

func getLinks(c *Components, _ *http.Request) (any, int, error) {
	img, v := c.Metadata.Image(), api.LinksView{Links: []api.LinkView{}}
	for l := range img.Links() {
		v.Links = append(v.Links, linkView(img, l))
	}
	return v, http.StatusOK, nil
}

func linkView(img *metadata.Image, l *metadata.Link) api.LinkView {
	v := api.LinkView{
		Name: l.Name, Source: l.Bootstrap, Cluster: l.ClusterID, Topics: l.Topics, Exclude: append([]string{}, l.Exclude...),
		BytesPerSecond: l.BytesPerSecond, TopicConfig: l.TopicConfig, Paused: l.Paused, Created: l.Created, States: map[string]int{},
		Login: cmp.Or(map[string]string{"": "none", link.OwnLogin(l.Name): "on_nodes"}[l.Login], "sent"),
	}
	for topic, t := range img.LinkedTopics(l.Name) {
		v.States[string(t.State)]++
		for p := range topic.Partitions.All() {
			if t.State.Fed() && img.LinkedPartition(topic.TopicPartition(p.Index)).Stopped() {
				v.Stopped++
			}
		}
	}
	return v
}

func getLink(c *Components, r *http.Request) (any, int, error) {
	if c.Links == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	s, err := c.Links.Status(r.Context(), r.PathValue("link"))
	if err != nil {
		return nil, http.StatusNotFound, errors.New(*kafka.Message(err))
	}
	v := api.LinkStatusView{Link: linkView(s.Image, s.Link), Problems: append([]string{}, s.Problems...), Topics: []api.LinkedTopicView{}}
	for topic, t := range s.Image.LinkedTopics(s.Link.Name) {
		tv := api.LinkedTopicView{Name: topic.Name, State: string(t.State), Since: t.Since}
		for p := range topic.Partitions.All() {
			tv.Partitions = append(tv.Partitions, linkedPartitionView(s, topic, t, p.Index))
		}
		v.Topics = append(v.Topics, tv)
	}
	slices.SortFunc(v.Topics, func(a, b api.LinkedTopicView) int { return cmp.Compare(a.Name, b.Name) })
	return v, http.StatusOK, nil
}

func linkedPartitionView(s *link.Status, topic *metadata.Topic, t *metadata.LinkedTopic, index int32) api.LinkedPartitionView {
	state := s.Image.LinkedPartition(topic.TopicPartition(index))
	v := api.LinkedPartitionView{Partition: index, End: kafka.NoOffset, SourceEnd: kafka.NoOffset, Skipped: state.Skipped, Waits: "no leader has responded"}
	if p, ok := s.Partitions[link.Name{Topic: topic.Name, Index: index}]; ok {
		v.End, v.SourceEnd, v.LagBytes, v.Synced = p.HighWatermark, p.SourceEnd, p.LagBytes, millisOrNull(p.Synced)
		if v.Waits, v.Converted = p.Waits, p.Converted; p.SourceEnd != kafka.NoOffset {
			v.LagRecords = new(p.Lag())
		}
	}
	switch {
	case !t.State.Fed():
		v.Cutover = &state.Cutover
	case state.Stopped():
		v.Stopped, v.Waits, v.LagRecords = string(state.Stop.Cause), state.Stop.Text, nil
	case s.Link.Paused:
		v.Waits = "the link is paused"
	}
	return v
}
