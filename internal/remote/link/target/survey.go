package target

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/group"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
)

// Survey is state that is not in the metadata, collected from all nodes.
type Survey struct {
	Disks []Disk `json:"disks"`
	// OmitACL lists the nodes whose configuration lacks the key acl. They would refuse to start
	// once the cluster has ACLs.
	OmitACL []kafka.BrokerID `json:"omit_acl"`
	// Groups has the topics in which each group has offsets.
	Groups map[string][]string `json:"groups"`
	// Shares lists which of the groups are share groups.
	Shares []string `json:"shares,omitempty"`
	// Shards are the partitions of __consumer_offsets whose groups are included.
	Shards []int32 `json:"shards,omitempty"`
	// Own are the offsets that clients have committed here in the topics of the request, by group.
	Own []OwnOffsets `json:"own,omitempty"`
	// Pending are the groups whose offsets in these topics are in an open transaction.
	Pending []string `json:"pending,omitempty"`
	// Cleaned are the partitions of these topics in which compaction has removed a tombstone or a
	// marker that was written after the cutover.
	Cleaned []string `json:"cleaned,omitempty"`
	// Copied is like Own for the offsets that a link has copied, and no client has committed since.
	Copied []OwnOffsets `json:"copied,omitempty"`
	// Ends has the log ends of the requested partitions whose leaders have responded.
	Ends []LogEnd `json:"ends,omitempty"`
	// Unfit is why a node could not fetch from the source, if SurveyRequest.Probe was set.
	Unfit string `json:"unfit,omitempty"`
}

// OwnOffsets are a group's offsets in this cluster.
type OwnOffsets struct {
	GroupOffsets
	Members bool `json:"members,omitempty"`
}

// Disk is the size and the free space of a node's volume, in bytes.
type Disk struct {
	Total int64 `json:"total"`
	Free  int64 `json:"free"`
}

// SurveyRequest selects the optional fields of a Survey.
type SurveyRequest struct {
	Groups bool            `json:"groups"`
	Topics []string        `json:"topics,omitempty"` // sorted
	Probe  *Probe          `json:"probe,omitempty"`  // if set, the fields above are ignored
	Ends   []kafka.TopicID `json:"ends,omitempty"`   // asks only for the log ends of these topics; the fields above are ignored
}

// SurveyRPC asks one node for its part of a Survey.
var SurveyRPC = peer.RPC[*SurveyRequest, *Survey]{Method: peer.LinkSurvey, Request: peer.JSON[SurveyRequest](), Response: peer.JSON[Survey]()}

func (s *Cluster) serveSurvey(ctx context.Context, _ peer.Identity, r *SurveyRequest) (*Survey, error) {
	if r.Probe != nil {
		return &Survey{Unfit: finding.ReasonOf(s.probe(ctx, r.Probe))}, nil
	}
	if r.Ends != nil {
		return &Survey{Ends: s.logEnds(r.Ends)}, nil
	}
	total, free, err := s.Volume()
	if err != nil {
		return nil, err
	}
	v := &Survey{Disks: []Disk{{total, free}}, Groups: map[string][]string{}}
	if s.Config.Load().OmitsACL() {
		v.OmitACL = append(v.OmitACL, s.NodeID)
	}
	if v.Cleaned, err = s.cleaned(r.Topics); err != nil {
		return nil, err
	}
	offsets := s.Store.Image().Topic(kafka.OffsetsTopic)
	if !r.Groups || offsets == nil {
		return v, nil
	}
	views, responded := s.Groups.ShardViews(ctx)
	for p := range offsets.Partitions.All() {
		if p.Leader == kafka.NoLeader || p.Leader == s.NodeID && !responded[p.Index] {
			return nil, kafka.ErrCoordinatorLoadInProgress.With("the groups of %s-%d are not loaded", offsets.Name, p.Index)
		}
	}
	v.Shards = slices.Sorted(maps.Keys(responded))
	for _, g := range views {
		if pendingIn(&g, r.Topics) {
			v.Pending = append(v.Pending, g.Group)
		}
		own := OwnOffsets{GroupOffsets{ID: []byte(g.Group), Share: g.Type == group.ShareType}, len(g.Members) > 0}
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
			if v.Groups[g.Group] = append(v.Groups[g.Group], o.Topic); o.Offset >= 0 && source.Contains(r.Topics, o.Topic) {
				to.Offsets = append(to.Offsets, source.Offset{Topic: o.Topic, Index: o.Partition, Offset: o.Offset, Metadata: []byte(o.Metadata)})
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
			if topic, _, _ := strings.Cut(name, "/"); source.Contains(topics, topic) {
				return true
			}
		}
	}
	return false
}

// cleaned returns this node's partitions in which compaction has removed a tombstone or marker
// written after the cutover (Survey.Cleaned). Followers count, since they may lead next.
func (s *Cluster) cleaned(topics []string) (names []string, err error) {
	img := s.Store.Image()
	for _, name := range topics {
		topic := img.Topic(name)
		if topic == nil {
			continue
		}
		for m := range topic.Partitions.All() {
			id := topic.TopicPartition(m.Index)
			p, err := s.Replicas.Partition(id)
			if err != nil { // this node has no replica of the partition
				continue
			}
			log, err := p.Log()
			if err != nil {
				return nil, err
			}
			if log.DeletesRemovedBelow() > img.LinkedPartition(id).Cutover {
				names = append(names, source.Name{Topic: name, Index: m.Index}.String())
			}
		}
	}
	return names, nil
}

// Survey asks all live nodes.
func (s *Cluster) Survey(ctx context.Context, r SurveyRequest) (*Survey, error) {
	ctx, cancel := context.WithTimeout(ctx, NodeMax)
	defer cancel()
	img := s.Store.Image()
	live := slices.DeleteFunc(slices.Collect(img.Brokers()), func(b *metadata.Broker) bool { return b.Fenced })
	parts := make([]*Survey, len(live))
	var asked errgroup.Group
	for i, b := range live {
		asked.Go(contain.Func(func() (err error) {
			if b.ID == s.NodeID {
				parts[i], err = s.serveSurvey(ctx, peer.Identity{}, &r)
			} else {
				parts[i], err = SurveyRPC.Call(ctx, s.Peers, b.ID, &r)
			}
			if err != nil {
				return fmt.Errorf("ask node %d: %w", b.ID, err)
			}
			return nil
		}))
	}
	if err := asked.Wait(); err != nil {
		return nil, err
	}
	all := &Survey{Groups: map[string][]string{}}
	for _, part := range parts {
		all.Disks, all.OmitACL = append(all.Disks, part.Disks...), append(all.OmitACL, part.OmitACL...)
		all.Shards, all.Own, all.Cleaned = append(all.Shards, part.Shards...), append(all.Own, part.Own...), append(all.Cleaned, part.Cleaned...)
		all.Pending, all.Shares = append(all.Pending, part.Pending...), append(all.Shares, part.Shares...)
		all.Copied, all.Ends = append(all.Copied, part.Copied...), append(all.Ends, part.Ends...)
		maps.Copy(all.Groups, part.Groups)
	}
	slices.SortFunc(all.Own, func(a, b OwnOffsets) int { return bytes.Compare(a.ID, b.ID) })
	slices.Sort(all.Shards)
	if t := img.Topic(kafka.OffsetsTopic); r.Groups && t != nil && (len(all.Shards) != t.Partitions.Len() || len(slices.Compact(all.Shards)) != t.Partitions.Len()) {
		return nil, kafka.ErrCoordinatorLoadInProgress.With("groups are moving to another coordinator")
	}
	return all, nil
}

// GroupOffsets are the offsets of a group, as nodes send them to each other.
type GroupOffsets struct {
	ID      []byte          `json:"id"` // bytes, because a group ID need not be UTF-8
	Offsets []source.Offset `json:"offsets"`
	Share   bool            `json:"share,omitempty"` // the offsets are the start offsets of a share group; from cluster level 11 on
}

// LogEnd is where a leader's log ends.
type LogEnd struct {
	Partition   kafka.TopicPartition `json:"partition"`
	LeaderEpoch kafka.LeaderEpoch    `json:"leader_epoch"`
	End         kafka.Offset         `json:"end"`
}

// logEnds returns the log ends of the topics' partitions that this node leads, for Survey.Ends.
func (s *Cluster) logEnds(topics []kafka.TopicID) (ends []LogEnd) {
	img := s.Store.Image()
	for _, id := range topics {
		topic := img.TopicByID(id)
		if topic == nil {
			continue
		}
		for m := range topic.Partitions.All() {
			if p := s.Leading(topic.TopicPartition(m.Index), m.LeaderEpoch); p != nil {
				if b, err := p.Snapshot(m.LeaderEpoch); err == nil {
					ends = append(ends, LogEnd{topic.TopicPartition(m.Index), m.LeaderEpoch, b.LogEnd})
				}
			}
		}
	}
	return ends
}

// probeMax is how long a node tries to reach a source. It leaves time for the response.
const probeMax = InspectMax - 2*time.Second

// Probe asks a node whether it could fetch for a link. Only credentials that an operator has put on
// the node are tested: those sent with a request are the same on all nodes, and are not distributed
// before the link exists.
type Probe struct {
	Link     string   `json:"link"`
	Seeds    []string `json:"seeds"`
	Brokers  []string `json:"brokers"`
	Cluster  string   `json:"cluster"`
	OwnLogin bool     `json:"own_login"`
}

// probe returns why this node could not fetch.
func (s *Cluster) probe(ctx context.Context, p *Probe) error {
	ctx, cancel := context.WithTimeout(ctx, probeMax)
	defer cancel()
	l := &metadata.Link{Name: p.Link, Bootstrap: p.Seeds, ClusterID: p.Cluster, Topics: []string{"*"}, Login: source.OwnLogin(p.Link)}
	if err := decide.CheckLink(l); err != nil { // validate first: the link's name becomes part of a path
		return err
	}
	addresses := slices.Concat(p.Seeds, p.Brokers)
	errs := make([]error, len(addresses))
	var login error
	var tried contain.Group
	for i, address := range addresses {
		tried.Go(func() {
			if conn, err := s.Dial(ctx, "tcp", address); err != nil {
				errs[i] = fmt.Errorf("reach %s: %w", address, err)
			} else {
				_ = conn.Close() // nothing was written
			}
		})
	}
	if p.OwnLogin {
		var src *source.Client
		if src, login = s.Connect(ctx, l); login == nil {
			_, login = src.Catalog(ctx, nil)
			src.Close()
		}
	}
	tried.Wait()
	if slices.Contains(errs[:len(p.Seeds)], nil) { // one reachable seed is enough
		errs = errs[len(p.Seeds):]
	}
	return cmp.Or(cmp.Or(errs...), login)
}
