package link

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/group"
)

// survey collects state from the nodes that is not in the metadata.
type survey struct {
	Disks []disk `json:"disks"`
	// OmitACL lists the nodes whose configuration lacks the key acl. They would refuse to start
	// once the cluster has ACLs.
	OmitACL []kafka.BrokerID `json:"omit_acl"`
	// Groups has the topics in which each group has offsets.
	Groups map[string][]string `json:"groups"`
	// Shares are those of the groups that are share groups.
	Shares []string `json:"shares,omitempty"`
	// Shards are the partitions of __consumer_offsets whose groups are included.
	Shards []int32 `json:"shards,omitempty"`
	// Own are the offsets that clients have committed here in the topics of the request, by group.
	Own []ownOffsets `json:"own,omitempty"`
	// Pending are the groups whose offsets in these topics are in an open transaction.
	Pending []string `json:"pending,omitempty"`
	// Cleaned are the partitions of these topics in which compaction has removed a tombstone or a
	// marker that was written after the cutover.
	Cleaned []string `json:"cleaned,omitempty"`
	// Copied is like Own for the offsets that a link has copied, and no client has committed since.
	Copied []ownOffsets `json:"copied,omitempty"`
	// Ends has the partitions of the request's Ends whose leaders have responded.
	Ends []logEnd `json:"ends,omitempty"`
	// Unfit says why a probe has failed.
	Unfit string `json:"unfit,omitempty"`
}

type ownOffsets struct {
	groupOffsets
	Members bool `json:"members,omitempty"`
}

type disk struct {
	Total int64 `json:"total"`
	Free  int64 `json:"free"`
}

type surveyRequest struct {
	Groups bool            `json:"groups"`
	Topics []string        `json:"topics,omitempty"` // sorted
	Probe  *probe          `json:"probe,omitempty"`  // instead of the rest
	Ends   []kafka.TopicID `json:"ends,omitempty"`   // likewise
}

var surveyRPC = peer.RPC[*surveyRequest, *survey]{Method: peer.LinkSurvey, Request: peer.JSON[surveyRequest](), Response: peer.JSON[survey]()}

func (s *Service) serveSurvey(ctx context.Context, _ peer.Identity, r *surveyRequest) (*survey, error) {
	if r.Probe != nil {
		return &survey{Unfit: reasonOf(s.probe(ctx, r.Probe))}, nil
	}
	if r.Ends != nil {
		return &survey{Ends: s.logEnds(r.Ends)}, nil
	}
	total, free, err := s.o.Volume()
	if err != nil {
		return nil, err
	}
	v := &survey{Disks: []disk{{total, free}}, Groups: map[string][]string{}}
	if s.o.Config.Load().OmitsACL() {
		v.OmitACL = append(v.OmitACL, s.o.NodeID)
	}
	if v.Cleaned, err = s.cleaned(r.Topics); err != nil {
		return nil, err
	}
	offsets := s.o.Store.Image().Topic(kafka.OffsetsTopic)
	if !r.Groups || offsets == nil {
		return v, nil
	}
	views, responded := s.o.Groups.ShardViews(ctx)
	for p := range offsets.Partitions.All() {
		if p.Leader == kafka.NoLeader || p.Leader == s.o.NodeID && !responded[p.Index] {
			return nil, kafka.ErrCoordinatorLoadInProgress.With("the groups of %s-%d are not loaded", offsets.Name, p.Index)
		}
	}
	v.Shards = slices.Sorted(maps.Keys(responded))
	for _, g := range views {
		if pendingIn(&g, r.Topics) {
			v.Pending = append(v.Pending, g.Group)
		}
		own := ownOffsets{groupOffsets{ID: []byte(g.Group), Share: g.Type == group.ShareType}, len(g.Members) > 0}
		if own.Share {
			v.Shares = append(v.Shares, g.Group)
		}
		for _, p := range g.Shares {
			g.Offsets = append(g.Offsets,
				group.OffsetView{Topic: p.Topic, Partition: p.Partition, Offset: p.State.Start(), Linked: p.Linked || p.Written.IsZero()})
		}
		copied := own
		for _, o := range g.Offsets {
			to := &own
			if o.Linked {
				to = &copied
			}
			if v.Groups[g.Group] = append(v.Groups[g.Group], o.Topic); o.Offset >= 0 && has(r.Topics, o.Topic) {
				to.Offsets = append(to.Offsets, committed{Topic: o.Topic, Index: o.Partition, Offset: o.Offset, Metadata: []byte(o.Metadata)})
			}
		}
		if copied.Offsets != nil {
			v.Copied = append(v.Copied, copied)
		}
		if v.Groups[g.Group] = slices.Compact(v.Groups[g.Group]); own.Offsets != nil {
			v.Own = append(v.Own, own)
		}
	}
	return v, nil
}

func pendingIn(g *group.View, topics []string) bool {
	for _, partitions := range g.Pending {
		for _, name := range partitions {
			if topic, _, _ := strings.Cut(name, "/"); has(topics, topic) {
				return true
			}
		}
	}
	return false
}

// cleaned returns this node's part of survey.Cleaned. Followers count, since they may lead next.
func (s *Service) cleaned(topics []string) (names []string, err error) {
	img := s.o.Store.Image()
	for _, name := range topics {
		topic := img.Topic(name)
		if topic == nil {
			continue
		}
		for m := range topic.Partitions.All() {
			id := topic.TopicPartition(m.Index)
			p, err := s.o.Replicas.Partition(id)
			if err != nil { // other nodes have the replicas
				continue
			}
			log, err := p.Log()
			if err != nil {
				return nil, err
			}
			if log.DeletesRemovedBelow() > img.LinkedPartition(id).Cutover {
				names = append(names, Name{name, m.Index}.String())
			}
		}
	}
	return names, nil
}

// survey asks all live nodes.
func (s *Service) survey(ctx context.Context, r surveyRequest) (*survey, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeMax)
	defer cancel()
	img := s.o.Store.Image()
	live := slices.DeleteFunc(slices.Collect(img.Brokers()), func(b *metadata.Broker) bool { return b.Fenced })
	parts := make([]*survey, len(live))
	var asked errgroup.Group
	for i, b := range live {
		asked.Go(func() (err error) {
			if b.ID == s.o.NodeID {
				parts[i], err = s.serveSurvey(ctx, peer.Identity{}, &r)
			} else {
				parts[i], err = surveyRPC.Call(ctx, s.o.Peers, b.ID, &r)
			}
			if err != nil {
				return fmt.Errorf("ask node %d: %w", b.ID, err)
			}
			return nil
		})
	}
	if err := asked.Wait(); err != nil {
		return nil, err
	}
	all := &survey{Groups: map[string][]string{}}
	for _, part := range parts {
		all.Disks, all.OmitACL = append(all.Disks, part.Disks...), append(all.OmitACL, part.OmitACL...)
		all.Shards, all.Own, all.Cleaned = append(all.Shards, part.Shards...), append(all.Own, part.Own...), append(all.Cleaned, part.Cleaned...)
		all.Pending, all.Shares = append(all.Pending, part.Pending...), append(all.Shares, part.Shares...)
		all.Copied, all.Ends = append(all.Copied, part.Copied...), append(all.Ends, part.Ends...)
		maps.Copy(all.Groups, part.Groups)
	}
	slices.SortFunc(all.Own, func(a, b ownOffsets) int { return bytes.Compare(a.ID, b.ID) })
	slices.Sort(all.Shards)
	if t := img.Topic(kafka.OffsetsTopic); r.Groups && t != nil && (len(all.Shards) != t.Partitions.Len() || len(slices.Compact(all.Shards)) != t.Partitions.Len()) {
		return nil, kafka.ErrCoordinatorLoadInProgress.With("groups are moving to another coordinator")
	}
	return all, nil
}
