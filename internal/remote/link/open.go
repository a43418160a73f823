package link

import (
	"context"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Open opens sealed topics for writing, all in one change of the metadata. It does not contact the
// source: the caller has compared the ends of the sealed logs with it. INVALID_UPDATE_VERSION means
// that a leader is not ready, and a later call may succeed. Topics that are already open are
// skipped.
func (s *Service) Open(ctx context.Context, link string, topics []string) error {
	status, err := s.Status(ctx, link)
	if err != nil {
		return err
	}
	return s.open(ctx, status, topics)
}

// open opens topics at the ends in status, unless a partition has another leader epoch by now.
func (s *Service) open(ctx context.Context, status *Status, topics []string) error {
	link := status.Link.Name
	cmd := metadata.ChangeLink{Link: link, Reason: "cutover from link " + link}
	for _, name := range topics {
		topic, linked, err := Linked(status.Image, link, name)
		switch {
		case err != nil:
			return err
		case !linked.State.Fed():
			continue
		case linked.State != metadata.LinkSealed:
			return kafka.ErrInvalidRequest.With("topic %s is %s, not sealed", name, linked.State)
		}
		for m := range topic.Partitions.All() {
			n := Name{name, m.Index}
			switch p, ok := status.Partitions[n]; {
			case !ok || p.HighWatermark < p.End:
				return kafka.ErrInvalidUpdateVersion.With("the leader of %s has not committed all records yet", n)
			case p.LastStable < p.End:
				return kafka.ErrInvalidTxnState.With("%s has an open transaction at offset %d, which no coordinator here would end", n, p.LastStable)
			default:
				cmd.Open = append(cmd.Open, metadata.OpenPartition{
					Partition: topic.TopicPartition(m.Index), LeaderEpoch: p.LeaderEpoch, End: p.End, HighestProducer: p.HighestProducer,
				})
			}
		}
	}
	if cmd.Open == nil {
		return nil
	}
	return s.Change(ctx, cmd, false)
}

// Linked returns a topic of a link by its name.
func Linked(img *metadata.Image, link, name string) (*metadata.Topic, *metadata.LinkedTopic, error) {
	if topic := img.Topic(name); topic != nil {
		if t := img.LinkedTopic(topic.ID); t != nil && t.Link == link {
			return topic, t, nil
		}
	}
	return nil, nil, kafka.ErrUnknownTopicOrPartition.With("link %s has no topic %q", link, name)
}
