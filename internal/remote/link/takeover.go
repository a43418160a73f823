package link

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// `chronik apply` or an early consumer can create a topic here before the link does. If that topic
// has never had a record, the link replaces it:
//
//  1. It claims the topic. That bars clients, and begins a leader epoch in each partition.
//  2. Each leader says that its log ends at offset 0 in that epoch. A record that was admitted
//     before the claim is in the log by then, or is refused.
//  3. One entry deletes the topic and creates the linked one, unless an epoch has changed.
//  4. The link ends all its claims, so that a topic which has got a record is written again.
//
// After a crash, the next discovery begins anew, and so also ends the claims.

// logEnd is where a leader's log ends.
type logEnd struct {
	Partition   kafka.TopicPartition `json:"partition"`
	LeaderEpoch kafka.LeaderEpoch    `json:"leader_epoch"`
	End         kafka.Offset         `json:"end"`
}

// logEnds returns this node's part of survey.Ends.
func (s *Service) logEnds(topics []kafka.TopicID) (ends []logEnd) {
	img := s.o.Store.Image()
	for _, id := range topics {
		topic := img.TopicByID(id)
		if topic == nil {
			continue
		}
		for m := range topic.Partitions.All() {
			if p := s.leading(topic.TopicPartition(m.Index), m.LeaderEpoch); p != nil {
				if b, err := p.Snapshot(m.LeaderEpoch); err == nil {
					ends = append(ends, logEnd{topic.TopicPartition(m.Index), m.LeaderEpoch, b.LogEnd})
				}
			}
		}
	}
	return ends
}

var (
	// The advice does not suggest deleting the topic: it may have migrated here through a link that
	// was since deleted.
	errUsed     = errors.New("this cluster has another topic of that name, whose records the source may lack; leave the name out with --exclude")
	errUnproven = errors.New("this cluster has another topic of that name, which the link takes over if it is empty; " +
		"to tell that, all its replicas have to be in sync, and their leaders to respond")
)

// emptiness returns, for each topic, nil if its leaders in the image's epochs confirm that it has
// never had a record. It briefly waits for leaders that are starting an epoch.
func (s *Service) emptiness(ctx context.Context, img *metadata.Image, ids []kafka.TopicID) map[kafka.TopicID]error {
	results := map[kafka.TopicID]error{}
	for began := s.o.Clock.Now(); len(ids) > 0; {
		ends := map[kafka.TopicPartition][]logEnd{}
		if nodes, err := s.survey(ctx, surveyRequest{Ends: ids}); err == nil { // otherwise nothing is proven
			for _, e := range nodes.Ends {
				ends[e.Partition] = append(ends[e.Partition], e)
			}
		}
		ids = slices.DeleteFunc(slices.Clone(ids), func(id kafka.TopicID) bool {
			results[id] = judgeEnds(img.TopicByID(id), ends)
			return results[id] != errUnproven
		})
		if len(ids) > 0 && (s.o.Clock.Now().Sub(began) >= holdMax || !clock.Sleep(ctx, s.o.Clock, pollPause/4)) {
			break
		}
	}
	return results
}

func judgeEnds(topic *metadata.Topic, ends map[kafka.TopicPartition][]logEnd) (err error) {
	if topic == nil {
		return errUnproven
	}
	for m := range topic.Partitions.All() {
		said := ends[topic.TopicPartition(m.Index)]
		if _, tierEnd := m.Tier.Range(); tierEnd > 0 || slices.ContainsFunc(said, func(e logEnd) bool { return e.End > 0 }) {
			return errUsed
		}
		// After an unclean election, a replica that is out of sync can have records that the leader
		// lacks.
		if len(m.ISR) < len(m.Replicas) || !slices.ContainsFunc(said, func(e logEnd) bool { return e.LeaderEpoch == m.LeaderEpoch }) {
			err = errUnproven
		}
	}
	return err
}

// inTheWay returns this cluster's unlinked topics that have the name of a selected topic. The value
// is why the topic cannot be replaced; nil if it can.
func (s *Service) inTheWay(ctx context.Context, img *metadata.Image, l *metadata.Link, catalog *Catalog) map[kafka.TopicID]error {
	var ids []kafka.TopicID
	internal := map[kafka.TopicID]error{}
	for name, there := range catalog.Topics {
		switch here := img.Topic(name); {
		case here == nil || there.Internal || !l.Selects(name) || img.LinkedTopic(here.ID) != nil:
		case here.Internal:
			internal[here.ID] = errUsed
		default:
			ids = append(ids, here.ID)
		}
	}
	all := s.emptiness(ctx, img, ids)
	for id, err := range all {
		if err != errUsed && img.Level() < metadata.TakeoverLevel {
			all[id] = fmt.Errorf("this cluster has another topic of that name; if that is empty, delete it, or let the link "+
				"take it over by raising the level to %d with `chronik cluster upgrade`; otherwise leave the name out with --exclude", metadata.TakeoverLevel)
		}
	}
	maps.Copy(all, internal)
	return all
}

// claim runs steps 1 and 2 for the topics that the plan replaces, and removes from the plan those
// not proven to be empty. The next plan reports them.
func (s *Service) claim(ctx context.Context, link string, plan *Plan) error {
	var ids []kafka.TopicID
	for _, f := range plan.Follow {
		if f.Replaces != nil {
			ids = append(ids, f.Replaces.ID)
		}
	}
	if ids == nil {
		return nil
	}
	if err := s.Change(ctx, metadata.ChangeLink{Link: link, Reason: "claimed by link " + link, Claim: &ids}, false); err != nil {
		return fmt.Errorf("claim empty topics: %w", err)
	}
	img := s.o.Store.Image()
	results := s.emptiness(ctx, img, ids)
	plan.Follow = slices.DeleteFunc(plan.Follow, func(f metadata.FollowTopic) bool {
		if f.Replaces == nil {
			return false
		}
		if l := img.Link(link); l == nil || !l.Claims(f.Replaces.ID) || results[f.Replaces.ID] != nil {
			return true
		}
		f.Replaces.Epochs = img.TopicByID(f.Replaces.ID).Epochs()
		return false
	})
	return nil
}

// release ends the claims of a link.
func (s *Service) release(ctx context.Context, link string) error {
	if l := s.o.Store.Image().Link(link); l == nil || l.Options[metadata.LinkClaimsOption] == "" {
		return nil
	}
	return s.Change(ctx, metadata.ChangeLink{Link: link, Reason: "released by link " + link, Claim: &[]kafka.TopicID{}}, false)
}

// replacing sets up f to replace an empty topic. It keeps that topic's settings, unless the source
// or the link sets them.
func (s *Service) replacing(f *metadata.FollowTopic, here *metadata.Topic) error {
	config := map[string]string{}
	maps.Copy(config, here.Config)
	maps.Copy(config, f.Config)
	fitTiering(config)
	f.Config, f.Replaces = config, &metadata.EmptyTopic{ID: here.ID}
	if err := s.o.CheckTopic(f.Name, config); err != nil {
		return fmt.Errorf("the keys of the empty topic here do not fit the source's; delete that topic: %w", err)
	}
	return nil
}
