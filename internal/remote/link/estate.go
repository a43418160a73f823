package link

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// estate separates what a link feeds from what this cluster uses itself, which no copy may change.
type estate struct {
	img    *metadata.Image
	link   *metadata.Link // as in img, if it exists
	topics names
	groups names // only after addGroups
	// moved means that the cutover of a topic has begun. From then on, what the source loses
	// may be the work of an operator who takes the source down.
	moved bool
}

// names are sorted. A topic that was opened is own, and so is a group that reads an own topic.
type names struct{ linked, own []string }

// newEstate returns the estate of a link, as if the link also fed the planned topics.
func newEstate(img *metadata.Image, l *metadata.Link, planned []string) *estate {
	e := &estate{img: img, link: l, topics: names{linked: slices.Clone(planned)}}
	if now := img.Link(l.Name); now != nil && now.Created.Equal(l.Created) {
		e.link = now
	}
	for topic := range img.Topics() {
		t := img.LinkedTopic(topic.ID)
		ours := t != nil && t.Link == l.Name
		if e.moved = e.moved || ours && t.State != metadata.LinkFollowing; ours && t.State.Fed() {
			e.topics.linked = append(e.topics.linked, topic.Name)
		} else if !topic.Internal {
			e.topics.own = append(e.topics.own, topic.Name)
		}
	}
	slices.Sort(e.topics.linked)
	slices.Sort(e.topics.own)
	return e
}

// shared reports whether this cluster has clients besides those that move in with the link.
func (e *estate) shared() bool { return len(e.topics.own) > 0 }

// addGroups sorts groups in, given with the topics in which they have offsets.
func (e *estate) addGroups(groups map[string][]string) {
	for _, id := range slices.Sorted(maps.Keys(groups)) {
		switch {
		case slices.ContainsFunc(groups[id], func(topic string) bool { return has(e.topics.own, topic) }):
			e.groups.own = append(e.groups.own, id)
		case slices.ContainsFunc(groups[id], func(topic string) bool { return has(e.topics.linked, topic) }):
			e.groups.linked = append(e.groups.linked, id)
		}
	}
}

func has(sorted []string, name string) bool {
	_, ok := slices.BinarySearch(sorted, name)
	return ok
}

// withPrefix returns a part of sorted.
func withPrefix(sorted []string, prefix string) []string {
	from, _ := slices.BinarySearch(sorted, prefix)
	n, _ := slices.BinarySearchFunc(sorted[from:], prefix, func(name, prefix string) int {
		if strings.HasPrefix(name, prefix) {
			return -1
		}
		return 1
	})
	return sorted[from : from+n]
}

// ledger has the hashes of the rules or quotas that a link has made here. The link changes only
// those, and does not make one again that an operator has removed.
type ledger map[[8]byte]bool

func (e *estate) ledger(kind string) ledger {
	l := ledger{}
	all, _ := base64.RawStdEncoding.DecodeString(e.link.Options[metadata.LinkCopiedPrefix+kind]) // from String
	for ; len(all) >= 8; all = all[8:] {
		l[[8]byte(all)] = true
	}
	return l
}

// hashOf is a format: ledgers are in the metadata.
func hashOf(fields ...string) [8]byte {
	var b []byte
	for _, field := range fields {
		b = fmt.Appendf(b, "%d:%s", len(field), field)
	}
	sum := sha256.Sum256(b)
	return [8]byte(sum[:])
}

func (l ledger) String() string {
	var all []byte
	for _, hash := range slices.SortedFunc(maps.Keys(l), func(a, b [8]byte) int { return slices.Compare(a[:], b[:]) }) {
		all = append(all, hash[:]...)
	}
	return base64.RawStdEncoding.EncodeToString(all)
}

// commitAccess commits a change of rules or quotas with the next ledger, unless nothing changes.
func (c *copier) commitAccess(ctx context.Context, e *estate, change metadata.CopyAccess, next ledger) error {
	change.Base, change.Copied = e.link.Offset, next.String()
	if len(change.Add)+len(change.Remove)+len(change.Quotas) == 0 && change.Copied == e.link.Options[metadata.LinkCopiedPrefix+change.Kind] {
		return nil
	}
	return c.Change(ctx, metadata.ChangeLink{Link: c.link.Name, Reason: "as in the source of link " + c.link.Name, Access: &change}, false)
}

// survey is what the nodes know and the metadata lack.
type survey struct {
	Disks []disk `json:"disks"`
	// OmitACL are the nodes without the key acl. They would not start in a cluster with rules.
	OmitACL []kafka.BrokerID `json:"omit_acl"`
	// Groups has the topics in which each group has offsets.
	Groups map[string][]string `json:"groups"`
	// Moved has, by group, the offsets that clients have committed here in the request's topic.
	Moved map[string][]string `json:"moved,omitempty"`
}

type disk struct {
	Total int64 `json:"total"`
	Free  int64 `json:"free"`
}

type surveyRequest struct {
	Groups bool   `json:"groups"`
	Topic  string `json:"topic,omitempty"` // for survey.Moved
}

var surveyRPC = peer.RPC[*surveyRequest, *survey]{Method: peer.LinkSurvey, Request: peer.JSON[surveyRequest](), Response: peer.JSON[survey]()}

func (s *Service) serveSurvey(ctx context.Context, _ peer.Identity, r *surveyRequest) (*survey, error) {
	total, free, err := s.o.Volume()
	if err != nil {
		return nil, err
	}
	v := &survey{Disks: []disk{{total, free}}, Groups: map[string][]string{}, Moved: map[string][]string{}}
	if s.o.Config.Load().OmitsACL() {
		v.OmitACL = append(v.OmitACL, s.o.NodeID)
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
	for _, g := range views {
		for _, o := range g.Offsets {
			v.Groups[g.Group] = append(v.Groups[g.Group], o.Topic)
			if o.Topic == r.Topic && !o.Linked {
				v.Moved[g.Group] = append(v.Moved[g.Group], fmt.Sprintf("%s/%d at %d", o.Topic, o.Partition, o.Offset))
			}
		}
		v.Groups[g.Group] = slices.Compact(v.Groups[g.Group])
	}
	return v, nil
}

// survey asks all live nodes.
func (s *Service) survey(ctx context.Context, groups bool) (*survey, error) {
	return s.surveyOf(ctx, &surveyRequest{Groups: groups})
}

func (s *Service) surveyOf(ctx context.Context, r *surveyRequest) (*survey, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeMax)
	defer cancel()
	live := slices.DeleteFunc(slices.Collect(s.o.Store.Image().Brokers()), func(b *metadata.Broker) bool { return b.Fenced })
	parts := make([]*survey, len(live))
	var asked errgroup.Group
	for i, b := range live {
		asked.Go(func() (err error) {
			if b.ID == s.o.NodeID {
				parts[i], err = s.serveSurvey(ctx, peer.Identity{}, r)
			} else {
				parts[i], err = surveyRPC.Call(ctx, s.o.Peers, b.ID, r)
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
	all := &survey{Groups: map[string][]string{}, Moved: map[string][]string{}}
	for _, part := range parts {
		all.Disks, all.OmitACL = append(all.Disks, part.Disks...), append(all.OmitACL, part.OmitACL...)
		maps.Copy(all.Groups, part.Groups)
		maps.Copy(all.Moved, part.Moved)
	}
	return all, nil
}
