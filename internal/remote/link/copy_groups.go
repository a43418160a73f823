package link

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group"
)

const (
	// offsetsPerCall is the number of offsets after which a call to a coordinator is full.
	offsetsPerCall = 2000
	// lastCopyTries is the number of attempts at a cutover's last copy of offsets. With their
	// pauses, they outlast an election.
	lastCopyTries = 10
	// renewPolls is the number of polls after which unchanged offsets are copied again, so that
	// they do not expire here.
	renewPolls = 60
)

// CopyGroups copies the source's committed offsets in those of the named topics that the link still
// feeds. The warnings name the groups that may not resume here exactly where they stopped at the
// source. An error means that some offsets were not copied. Any node can call it, and repeat it.
func (s *Service) CopyGroups(ctx context.Context, link *metadata.Link, source *Source, topics []string) (warnings []string, err error) {
	if ScopeOf(link).skips(partGroups) {
		return nil, nil
	}
	for try := 1; ; try++ {
		warnings, err = s.newCopier(link, source).copyGroupsLast(ctx, topics)
		if err == nil || try == lastCopyTries || errors.Is(err, errDenied) ||
			!clock.Sleep(ctx, s.o.Clock, pace.Backoff(20*time.Millisecond, retryPause, try)) {
			return warnings, err
		}
	}
}

var errDenied = errors.New(whyUnread(kerr.GroupAuthorizationFailed))

func (c *copier) copyGroupsLast(ctx context.Context, topics []string) (warnings []string, err error) {
	e := newOwnership(c.o.Store.Image(), c.link, nil)
	topics = slices.DeleteFunc(slices.Sorted(slices.Values(topics)), func(name string) bool { return !has(e.topics.linked, name) })
	if len(topics) == 0 {
		return nil, nil
	}
	groups, err := c.readGroupsLast(ctx, topics)
	if err != nil {
		return nil, err
	}
	left := tally{}
	groups = withoutShares(e.img, groups, left)
	c.startAtEnds(e.img, c.copyShareKeys(ctx, groups, left))
	results, err := c.commitOffsets(ctx, e.img, groups)
	if err != nil {
		return nil, err
	}
	if warnings, err = c.groupWarnings(ctx, groups, results); err != nil {
		return nil, err
	}
	for _, what := range slices.Sorted(maps.Keys(left)) {
		warnings = append(warnings, fmt.Sprintf("%s (%s)", what, someOf(left[what])))
	}
	return warnings, unreadOf(groups)
}

// unreadOf returns an error that names the groups whose offsets the source has not returned.
func unreadOf(groups []*sourceGroup) (err error) {
	failed := tally{}
	for _, g := range groups {
		if g.err != nil {
			failed.add(whyUnread(g.err), g.id)
		}
	}
	if denied := failed[errDenied.Error()]; denied != nil {
		return fmt.Errorf("cannot copy the offsets of the groups %s: %w", someOf(denied), errDenied)
	}
	for _, why := range slices.Sorted(maps.Keys(failed)) {
		err = errors.Join(err, fmt.Errorf("cannot copy the offsets of the groups %s: %s", someOf(failed[why]), why))
	}
	return err
}

func (c *copier) groupWarnings(ctx context.Context, groups []*sourceGroup, results map[string]groupResult) (warnings []string, err error) {
	asked := map[Name]bool{}
	for _, r := range results {
		for _, o := range r.belowStart {
			asked[Name{o.Topic, o.Index}] = true
		}
	}
	starts, err := c.source.Offsets(ctx, Earliest, slices.Collect(maps.Keys(asked)))
	if err != nil {
		return nil, err
	}
	named := tally{}
	for _, g := range groups {
		r := results[g.id]
		if g.hasMembers() {
			named.add("still have members at the source, whose later commits are not copied", g.id)
		}
		if r.InUse != nil {
			named.add("have members here, and so have not got the source's offsets", g.id)
		}
		if r.Ahead != nil {
			named.add("keep offsets that a client has committed here, and skip what they have not read at the source", g.id)
		}
		if slices.ContainsFunc(r.belowStart, func(o committed) bool { return starts[Name{o.Topic, o.Index}] < o.Offset }) {
			named.add("have not read records that only the source has, and will be reset here", g.id)
		}
	}
	for _, what := range slices.Sorted(maps.Keys(named)) {
		warnings = append(warnings, fmt.Sprintf("these groups %s: %s", what, someOf(named[what])))
	}
	return warnings, nil
}

// readGroupsLast returns the groups that have offsets in the topics, or an error.
func (c *copier) readGroupsLast(ctx context.Context, topics []string) ([]*sourceGroup, error) {
	scope := ScopeOf(c.link)
	groups, err := c.source.groups(ctx, scope)
	if err != nil {
		return nil, fmt.Errorf("%w; to do without the offsets of groups, run `chronik link update --skip groups`", err)
	}
	// The source's list silently omits groups whose coordinator is moving, so add those known from
	// earlier copies.
	nodes, err := c.survey(ctx, surveyRequest{Groups: true})
	if err != nil {
		return nil, err
	}
	for _, g := range groups {
		delete(nodes.Groups, g.id)
	}
	var unlisted []*sourceGroup
	for _, id := range slices.Sorted(maps.Keys(nodes.Groups)) {
		if scope.selectsGroup(id) && slices.ContainsFunc(nodes.Groups[id], func(topic string) bool { return has(topics, topic) }) {
			g := &sourceGroup{id: id}
			if slices.Contains(nodes.Shares, id) {
				g.kind = group.ShareType
			}
			unlisted = append(unlisted, g)
		}
	}
	c.source.readOffsets(ctx, slices.Concat(groups, unlisted), topics, true)
	groups = append(groups, slices.DeleteFunc(unlisted, func(g *sourceGroup) bool {
		return errors.Is(g.err, kerr.GroupAuthorizationFailed) || errors.Is(g.err, errNoAPI)
	})...)
	groups = slices.DeleteFunc(groups, func(g *sourceGroup) bool { return g.err == nil && !g.reads() })
	if err := c.source.readStates(ctx, groups); err != nil {
		return nil, err
	}
	// An active group nearly always has offsets in an open transaction. Read its last stable ones;
	// it gets a warning anyway.
	c.source.readOffsets(ctx, slices.DeleteFunc(slices.Clone(groups), func(g *sourceGroup) bool {
		return !g.hasMembers() || !errors.Is(g.err, kerr.UnstableOffsetCommit)
	}), topics, false)
	slices.SortFunc(groups, compareGroups)
	return groups, nil
}

// copyGroups copies the offsets of groups periodically. It skips sealed topics: the cutover copies
// their offsets, and an older copy must not overwrite those.
func (c *copier) copyGroups(ctx context.Context, e *ownership) (found findings, err error) {
	topics := slices.DeleteFunc(slices.Clone(e.topics.linked), func(name string) bool {
		return !e.img.LinkedTopic(e.img.Topic(name).ID).State.Fetches()
	})
	if len(topics) == 0 {
		return nil, nil
	}
	groups, err := c.source.groups(ctx, ScopeOf(c.link))
	if err != nil {
		found = unreadable(partGroups, err)
	}
	c.source.readOffsets(ctx, groups, topics, false)
	left := tally{}
	groups = withoutShares(e.img, groups, left)
	c.copyShareKeys(ctx, groups, left)
	found.addAll(Warning, partGroups, "%s (%s)", left)
	if now := c.o.Clock.Now(); now.Sub(c.groupsSince) >= renewPolls*c.o.Poll {
		c.groups, c.groupsSince = nil, now
	}
	hashes := map[string]uint64{}
	changed := slices.DeleteFunc(slices.Clone(groups), func(g *sourceGroup) bool {
		hashes[g.id] = hashOffsets(e.img, g.offsets)
		return g.offsets == nil || hashes[g.id] == c.groups[g.id]
	})
	results, err := c.commitOffsets(ctx, e.img, changed)
	if err != nil {
		return found, err
	}
	failed, noted := tally{}, tally{}
	for _, g := range groups {
		r := results[g.id]
		switch {
		case g.err != nil:
			failed.add(whyUnread(g.err), g.id)
		case r.InUse != nil:
			noted.add("offsets are not copied while members read the topics here", g.id)
		}
		if g.err != nil || r.InUse != nil || r.partial {
			delete(hashes, g.id)
		}
	}
	c.groups = hashes
	found.addAll(Warning, partGroups, "offsets are not copied: %s (%s)", failed)
	found.addAll(Notice, partGroups, "%s: %s", noted)
	return found, nil
}

func hashOffsets(img *metadata.Image, offsets []committed) uint64 {
	h := fnv.New64a()
	for _, o := range offsets {
		id := img.Topic(o.Topic).ID // a new copy of the topic has no offsets, and another state drops these
		fmt.Fprintf(h, "%s %s %d %d %q", id[:], img.LinkedTopic(id).State, o.Index, o.Offset, o.Metadata)
	}
	return h.Sum64()
}

// offsetsCall has offsets for one coordinator.
type offsetsCall struct {
	// Image is the metadata offset at which the source was read. A topic's offsets are committed
	// only if it still has the ID and link state that it had then.
	Image  metadata.Offset        `json:"image"`
	Topics map[string]copiedTopic `json:"topics"`
	Groups []groupOffsets         `json:"groups"`
}

type copiedTopic struct {
	ID    kafka.TopicID      `json:"id"`
	State metadata.LinkState `json:"state"`
}

type groupOffsets struct {
	ID      []byte      `json:"id"` // need not be UTF-8
	Offsets []committed `json:"offsets"`
	Share   bool        `json:"share,omitempty"` // the offsets are starts of a share group; from level 11 on
}

type groupResult struct {
	InUse []string `json:"in_use,omitempty"`
	Ahead []string `json:"ahead,omitempty"`
	Error string   `json:"error,omitempty"`

	partial bool // an offset was cut at the end of the copy, or left out
	// belowStart has the partitions in which the group is behind the log's start, with that start.
	belowStart []committed
}

var offsetsRPC = peer.RPC[*offsetsCall, *[]groupResult]{
	Method: peer.LinkOffsets, Request: peer.JSON[offsetsCall](), Response: peer.JSON[[]groupResult](),
}

// commitOffsets commits offsets that were read after img was taken, and sets the errors of groups.
func (c *copier) commitOffsets(ctx context.Context, img *metadata.Image, groups []*sourceGroup) (map[string]groupResult, error) {
	if len(groups) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 4*requestMax)
	defer cancel()
	status, err := c.Status(ctx, c.link.Name)
	if err != nil {
		return nil, err
	}
	results, byNode := map[string]groupResult{}, map[kafka.BrokerID][]*sourceGroup{}
	for _, g := range groups {
		if results[g.id] = g.clamp(img, status); len(g.offsets) == 0 {
			continue
		}
		node := c.o.Groups.LeaderOf(g.id)
		if node == kafka.NoLeader || len(byNode) == 0 { // creates the topic, and waits until it is loaded
			if node, err = c.o.Groups.Coordinator(ctx, g.id); err != nil {
				g.err = err
				continue
			}
		}
		byNode[node] = append(byNode[node], g)
	}
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		for rest := byNode[node]; len(rest) > 0; {
			n := 0
			for size := 0; n < len(rest) && size < offsetsPerCall; n++ {
				size += len(rest[n].offsets)
			}
			c.callCoordinator(ctx, img, node, rest[:n], results)
			rest = rest[n:]
		}
	}
	return results, nil
}

// clamp lowers offsets to the ends of the copied logs. A consumer beyond the end would be reset.
func (g *sourceGroup) clamp(img *metadata.Image, status *Status) (r groupResult) {
	kept := g.offsets[:0]
	for _, o := range g.offsets {
		topic := img.Topic(o.Topic)
		sealed := img.LinkedTopic(topic.ID).State == metadata.LinkSealed
		switch p, ok := status.Partitions[Name{o.Topic, o.Index}]; {
		case topic.Partitions.At(o.Index) == nil, replaced(status.Image, topic.TopicPartition(o.Index)):
			r.partial = true
		case !ok, sealed && p.HighWatermark < min(p.End, o.Offset):
			if r.partial = true; sealed {
				g.err = fmt.Errorf("the leader of %s-%d here has not committed all records yet", o.Topic, o.Index)
			}
		default:
			if start := startOf(img, topic, p); o.Offset < start {
				r.belowStart = append(r.belowStart, committed{Topic: o.Topic, Index: o.Index, Offset: start})
			}
			r.partial = r.partial || o.Offset > p.HighWatermark
			o.Offset = min(o.Offset, p.HighWatermark)
			kept = append(kept, o)
		}
	}
	g.offsets = kept
	return r
}

func (c *copier) callCoordinator(ctx context.Context, img *metadata.Image, node kafka.BrokerID, groups []*sourceGroup, results map[string]groupResult) {
	call := &offsetsCall{Image: img.Offset(), Topics: map[string]copiedTopic{}}
	for _, g := range groups {
		call.Groups = append(call.Groups, groupOffsets{[]byte(g.id), g.offsets, g.isShare()})
		for _, o := range g.offsets {
			id := img.Topic(o.Topic).ID
			call.Topics[o.Topic] = copiedTopic{id, img.LinkedTopic(id).State}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, requestMax)
	defer cancel()
	var answers *[]groupResult
	var err error
	if node == c.o.NodeID {
		answers, err = c.serveOffsets(ctx, peer.Identity{}, call)
	} else {
		answers, err = offsetsRPC.Call(ctx, c.o.Peers, node, call)
	}
	for i, g := range groups {
		switch {
		case err != nil || len(*answers) != len(groups):
			g.err = fmt.Errorf("cannot send the offsets to node %d: %v", node, err)
		case (*answers)[i].Error != "":
			g.err = errors.New((*answers)[i].Error)
		default:
			r := results[g.id]
			r.InUse, r.Ahead = (*answers)[i].InUse, (*answers)[i].Ahead
			results[g.id] = r
		}
	}
}

func (s *Service) serveOffsets(ctx context.Context, _ peer.Identity, call *offsetsCall) (*[]groupResult, error) {
	if err := s.o.Store.WaitApplied(ctx, call.Image); err != nil {
		return nil, err
	}
	states := map[kafka.TopicID]metadata.LinkState{}
	for _, t := range call.Topics {
		states[t.ID] = t.State
	}
	current := func(id kafka.TopicID) bool {
		t := s.o.Store.Image().LinkedTopic(id)
		return t != nil && t.State.Fed() && t.State == states[id]
	}
	promises := make([]*coordinator.Promise[group.NotCopied], len(call.Groups))
	for i, g := range call.Groups {
		if g.Share {
			promises[i] = s.o.Groups.CopyShares(s.shareCopy(call, g, current))
			continue
		}
		r := &group.Copy{Group: string(g.ID), Current: current}
		for _, o := range g.Offsets {
			if n := len(r.Topics); n == 0 || r.Topics[n-1].Name != o.Topic {
				r.Topics = append(r.Topics, group.CommitTopic{Name: o.Topic, ID: call.Topics[o.Topic].ID})
			}
			p, t := kmsg.NewOffsetCommitRequestTopicPartition(), &r.Topics[len(r.Topics)-1]
			p.Partition, p.Offset, p.LeaderEpoch, p.Metadata = o.Index, int64(o.Offset), -1, new(string(o.Metadata))
			t.Partitions = append(t.Partitions, p)
		}
		promises[i] = s.o.Groups.Copy(r)
	}
	results := make([]groupResult, len(promises))
	for i, p := range promises {
		left, err := p.Wait(ctx)
		results[i] = groupResult{InUse: left.InUse, Ahead: left.Ahead, Error: reasonOf(err)}
	}
	return &results, nil
}
