package settings

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"time"
	"unicode/utf16"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

const (
	// offsetsPerCall is the number of offsets after which no more groups are added to a call to a
	// coordinator.
	offsetsPerCall = 2000
	// lastCopyTries is the number of attempts at a cutover's last copy of offsets. With their
	// pauses, they outlast an election.
	lastCopyTries = 10
	// renewPolls is the number of the link's poll intervals after which unchanged offsets are
	// copied again, so that they do not expire here.
	renewPolls = 60
)

// CopyGroups copies the source's committed offsets in those of the named topics that the link still
// feeds. The warnings name the groups that may not resume here exactly where they stopped at the
// source. An error means that some offsets were not copied. Any node can call it, and repeat it.
func (c *Copier) CopyGroups(ctx context.Context, topics []string) (warnings []string, err error) {
	if source.ScopeOf(c.Link).Skips(source.PartGroups) {
		return nil, nil
	}
	for try := 1; ; try++ {
		warnings, err = c.copyGroupsLast(ctx, topics)
		if err == nil || try == lastCopyTries || errors.Is(err, ErrDenied) ||
			!clock.Sleep(ctx, c.Clock, pace.Backoff(20*time.Millisecond, target.RetryPause, try)) {
			return warnings, err
		}
	}
}

// ErrDenied means that the link's credentials lack the permission to read the offsets of a group.
var ErrDenied = errors.New(source.WhyUnread(kerr.GroupAuthorizationFailed))

func (c *Copier) copyGroupsLast(ctx context.Context, topics []string) (warnings []string, err error) {
	e := NewOwnership(c.Store.Image(), c.Link, nil)
	topics = slices.DeleteFunc(slices.Sorted(slices.Values(topics)), func(name string) bool { return !source.Contains(e.Topics.Linked, name) })
	if len(topics) == 0 {
		return nil, nil
	}
	groups, err := c.ReadGroupsLast(ctx, topics)
	if err != nil {
		return nil, err
	}
	left := finding.Tally{}
	c.startAtEnds(e.Image, c.copyShareKeys(ctx, groups, left, finding.Tally{}))
	results, err := c.commitOffsets(ctx, e.Image, groups)
	if err != nil {
		return nil, err
	}
	if warnings, err = c.groupWarnings(ctx, groups, results); err != nil {
		return nil, err
	}
	for _, what := range slices.Sorted(maps.Keys(left)) {
		warnings = append(warnings, fmt.Sprintf("%s (%s)", what, finding.SomeOf(left[what])))
	}
	return warnings, UnreadOf(groups)
}

// UnreadOf returns an error that names the groups whose offsets the source has not returned.
func UnreadOf(groups []*source.Group) (err error) {
	failed := finding.Tally{}
	for _, g := range groups {
		if g.Err != nil {
			failed.Add(source.WhyUnread(g.Err), g.ID)
		}
	}
	if denied := failed[ErrDenied.Error()]; denied != nil {
		return fmt.Errorf("cannot copy the offsets of the groups %s: %w", finding.SomeOf(denied), ErrDenied)
	}
	for _, why := range slices.Sorted(maps.Keys(failed)) {
		err = errors.Join(err, fmt.Errorf("cannot copy the offsets of the groups %s: %s", finding.SomeOf(failed[why]), why))
	}
	return err
}

func (c *Copier) groupWarnings(ctx context.Context, groups []*source.Group, results map[string]groupResult) (warnings []string, err error) {
	asked := map[source.Name]bool{}
	for _, r := range results {
		for _, o := range r.belowStart {
			asked[source.Name{Topic: o.Topic, Index: o.Index}] = true
		}
	}
	starts, err := c.Source.Offsets(ctx, source.Earliest, slices.Collect(maps.Keys(asked)))
	if err != nil {
		return nil, err
	}
	named := finding.Tally{}
	for _, g := range groups {
		r := results[g.ID]
		if g.HasMembers() {
			named.Add("still have members at the source, whose later commits are not copied", g.ID)
		}
		if r.InUse != nil {
			named.Add("have members here, and so have not got the source's offsets", g.ID)
		}
		if r.Ahead != nil {
			named.Add("keep offsets that a client has committed here, and skip what they have not read at the source", g.ID)
		}
		if slices.ContainsFunc(r.belowStart, func(o source.Offset) bool { return starts[source.Name{Topic: o.Topic, Index: o.Index}] < o.Offset }) {
			named.Add("have not read records that only the source has, and will be reset here", g.ID)
		}
	}
	for _, what := range slices.Sorted(maps.Keys(named)) {
		warnings = append(warnings, fmt.Sprintf("these groups %s: %s", what, finding.SomeOf(named[what])))
	}
	return warnings, nil
}

// ReadGroupsLast reads the source's groups for a cutover's last copy of offsets. It returns those
// that have offsets in the topics, and those that could not be read, with Err set.
func (c *Copier) ReadGroupsLast(ctx context.Context, topics []string) ([]*source.Group, error) {
	scope := source.ScopeOf(c.Link)
	groups, err := c.Source.Groups(ctx, scope)
	if err != nil {
		return nil, fmt.Errorf("%w; to do without the offsets of groups, run `chronik link update --skip groups`", err)
	}
	// The source's list silently omits groups whose coordinator is moving, so add those known from
	// earlier copies.
	nodes, err := c.Survey(ctx, target.SurveyRequest{Groups: true})
	if err != nil {
		return nil, err
	}
	for _, g := range groups {
		delete(nodes.Groups, g.ID)
	}
	var unlisted []*source.Group
	for _, id := range slices.Sorted(maps.Keys(nodes.Groups)) {
		if scope.SelectsGroup(id) && slices.ContainsFunc(nodes.Groups[id], func(topic string) bool { return source.Contains(topics, topic) }) {
			unlisted = append(unlisted, source.NewGroup(id, slices.Contains(nodes.Shares, id)))
		}
	}
	c.Source.ReadOffsets(ctx, slices.Concat(groups, unlisted), topics, true)
	groups = append(groups, slices.DeleteFunc(unlisted, func(g *source.Group) bool {
		return errors.Is(g.Err, kerr.GroupAuthorizationFailed) || errors.Is(g.Err, source.ErrNoAPI)
	})...)
	groups = slices.DeleteFunc(groups, func(g *source.Group) bool { return g.Err == nil && !g.Reads() })
	if err := c.Source.ReadStates(ctx, groups); err != nil {
		return nil, err
	}
	// An active group nearly always has offsets in an open transaction. Read its last stable ones;
	// it gets a warning anyway.
	c.Source.ReadOffsets(ctx, slices.DeleteFunc(slices.Clone(groups), func(g *source.Group) bool {
		return !g.HasMembers() || !errors.Is(g.Err, kerr.UnstableOffsetCommit)
	}), topics, false)
	slices.SortFunc(groups, source.CompareGroups)
	return groups, nil
}

// copyGroups copies the offsets of groups periodically. It skips topics whose copying has stopped
// for a cutover (LinkSealed): the cutover copies their offsets, and an older copy must not
// overwrite those.
func (c *Copier) copyGroups(ctx context.Context, e *Ownership) (found finding.List, err error) {
	topics := slices.DeleteFunc(slices.Clone(e.Topics.Linked), func(name string) bool {
		return !e.Image.LinkedTopic(e.Image.Topic(name).ID).State.Fetches()
	})
	if len(topics) == 0 {
		return nil, nil
	}
	groups, err := c.Source.Groups(ctx, source.ScopeOf(c.Link))
	if err != nil {
		found = Unreadable(source.PartGroups, err)
	}
	c.Source.ReadOffsets(ctx, groups, topics, false)
	left, noted := finding.Tally{}, finding.Tally{}
	c.copyShareKeys(ctx, groups, left, noted)
	found.AddAll(finding.Warning, source.PartGroups, "%s (%s)", left)
	if now := c.Clock.Now(); now.Sub(c.groupsSince) >= renewPolls*c.Poll {
		c.groups, c.groupsSince = nil, now
	}
	hashes := map[string]uint64{}
	changed := slices.DeleteFunc(slices.Clone(groups), func(g *source.Group) bool {
		hashes[g.ID] = hashOffsets(e.Image, g.Offsets)
		return g.Offsets == nil || hashes[g.ID] == c.groups[g.ID]
	})
	results, err := c.commitOffsets(ctx, e.Image, changed)
	if err != nil {
		return found, err
	}
	failed := finding.Tally{}
	for _, g := range groups {
		r := results[g.ID]
		switch {
		case g.Err != nil:
			failed.Add(source.WhyUnread(g.Err), g.ID)
		case r.InUse != nil:
			noted.Add("offsets are not copied while members read the topics here", g.ID)
		}
		if g.Err != nil || r.InUse != nil || r.partial {
			delete(hashes, g.ID)
		}
	}
	c.groups = hashes
	found.AddAll(finding.Warning, source.PartGroups, "offsets are not copied: %s (%s)", failed)
	found.AddAll(finding.Notice, source.PartGroups, "%s: %s", noted)
	return found, nil
}

func hashOffsets(img *metadata.Image, offsets []source.Offset) uint64 {
	h := fnv.New64a()
	for _, o := range offsets {
		id := img.Topic(o.Topic).ID // copy again after the topic was recreated or has changed its state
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
	Groups []target.GroupOffsets  `json:"groups"`
}

type copiedTopic struct {
	ID    kafka.TopicID      `json:"id"`
	State metadata.LinkState `json:"state"`
}

type groupResult struct {
	InUse []string `json:"in_use,omitempty"`
	Ahead []string `json:"ahead,omitempty"`
	Error string   `json:"error,omitempty"`

	partial bool // an offset was lowered to the end of the copied records, or left out
	// belowStart has the partitions in which the group is behind the log's start, with that start.
	belowStart []source.Offset
}

var offsetsRPC = peer.RPC[*offsetsCall, *[]groupResult]{
	Method: peer.LinkOffsets, Request: peer.JSON[offsetsCall](), Response: peer.JSON[[]groupResult](),
}

// commitOffsets commits offsets that were read after img was taken, and sets the errors of groups.
func (c *Copier) commitOffsets(ctx context.Context, img *metadata.Image, groups []*source.Group) (map[string]groupResult, error) {
	if len(groups) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 4*source.RequestMax)
	defer cancel()
	status, err := c.Status(ctx, c.Link.Name)
	if err != nil {
		return nil, err
	}
	results, byNode := map[string]groupResult{}, map[kafka.BrokerID][]*source.Group{}
	for _, g := range groups {
		if results[g.ID] = clamp(g, img, status); len(g.Offsets) == 0 {
			continue
		}
		node := c.Groups.LeaderOf(g.ID)
		if node == kafka.NoLeader || len(byNode) == 0 {
			// Coordinator creates __consumer_offsets if necessary, and waits until it is loaded.
			if node, err = c.Groups.Coordinator(ctx, g.ID); err != nil {
				g.Err = err
				continue
			}
		}
		byNode[node] = append(byNode[node], g)
	}
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		for rest := byNode[node]; len(rest) > 0; {
			n := 0
			for size := 0; n < len(rest) && size < offsetsPerCall; n++ {
				size += len(rest[n].Offsets)
			}
			c.callCoordinator(ctx, img, node, rest[:n], results)
			rest = rest[n:]
		}
	}
	return results, nil
}

// clamp lowers offsets to the ends of the copied logs. A consumer with an offset beyond the end
// would fall back to auto.offset.reset.
func clamp(g *source.Group, img *metadata.Image, status *target.Status) (r groupResult) {
	kept := g.Offsets[:0]
	for _, o := range g.Offsets {
		topic := img.Topic(o.Topic)
		sealed := img.LinkedTopic(topic.ID).State == metadata.LinkSealed
		switch p, ok := status.Partitions[source.Name{Topic: o.Topic, Index: o.Index}]; {
		case topic.Partitions.At(o.Index) == nil, target.Replaced(status.Image, topic.TopicPartition(o.Index)):
			r.partial = true
		case !ok, sealed && p.HighWatermark < min(p.End, o.Offset):
			if r.partial = true; sealed {
				g.Err = fmt.Errorf("the leader of %s-%d here has not committed all records yet", o.Topic, o.Index)
			}
		default:
			if start := target.StartOf(img, topic, p); o.Offset < start {
				r.belowStart = append(r.belowStart, source.Offset{Topic: o.Topic, Index: o.Index, Offset: start})
			}
			r.partial = r.partial || o.Offset > p.HighWatermark
			o.Offset = min(o.Offset, p.HighWatermark)
			kept = append(kept, o)
		}
	}
	g.Offsets = kept
	return r
}

func (c *Copier) callCoordinator(ctx context.Context, img *metadata.Image, node kafka.BrokerID, groups []*source.Group, results map[string]groupResult) {
	call := &offsetsCall{Image: img.Offset(), Topics: map[string]copiedTopic{}}
	for _, g := range groups {
		call.Groups = append(call.Groups, target.GroupOffsets{ID: []byte(g.ID), Offsets: g.Offsets, Share: g.IsShare()})
		for _, o := range g.Offsets {
			id := img.Topic(o.Topic).ID
			call.Topics[o.Topic] = copiedTopic{id, img.LinkedTopic(id).State}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, source.RequestMax)
	defer cancel()
	var answers *[]groupResult
	var err error
	if node == c.NodeID {
		answers, err = coordinatorSide{c.Cluster}.serveOffsets(ctx, peer.Identity{}, call)
	} else {
		answers, err = offsetsRPC.Call(ctx, c.Peers, node, call)
	}
	for i, g := range groups {
		switch {
		case err != nil || len(*answers) != len(groups):
			g.Err = fmt.Errorf("cannot send the offsets to node %d: %v", node, err)
		case (*answers)[i].Error != "":
			g.Err = errors.New((*answers)[i].Error)
		default:
			r := results[g.ID]
			r.InUse, r.Ahead = (*answers)[i].InUse, (*answers)[i].Ahead
			results[g.ID] = r
		}
	}
}

// coordinatorSide commits copied offsets on the node that coordinates their groups.
type coordinatorSide struct{ *target.Cluster }

// ServeCopies lets other nodes send copied offsets to this node's coordinators.
func ServeCopies(s *target.Cluster) { offsetsRPC.Handle(s.Peers, coordinatorSide{s}.serveOffsets) }

func (s coordinatorSide) serveOffsets(ctx context.Context, _ peer.Identity, call *offsetsCall) (*[]groupResult, error) {
	if err := s.Store.WaitApplied(ctx, call.Image); err != nil {
		return nil, err
	}
	states := map[kafka.TopicID]metadata.LinkState{}
	for _, t := range call.Topics {
		states[t.ID] = t.State
	}
	current := func(id kafka.TopicID) bool {
		t := s.Store.Image().LinkedTopic(id)
		return t != nil && t.State.Fed() && t.State == states[id]
	}
	promises := make([]*coordinator.Promise[group.NotCopied], len(call.Groups))
	for i, g := range call.Groups {
		if g.Share {
			promises[i] = s.Groups.CopyShares(s.shareCopy(call, g, current))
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
		promises[i] = s.Groups.Copy(r)
	}
	results := make([]groupResult, len(promises))
	for i, p := range promises {
		left, err := p.Wait(ctx)
		results[i] = groupResult{InUse: left.InUse, Ahead: left.Ahead, Error: finding.ReasonOf(err)}
	}
	return &results, nil
}

// WhyRefused returns why the coordinator here will not take a group's offsets in the topics, which
// are sorted; "" if it will.
func (c *Copier) WhyRefused(g *source.Group, topics []string, nodes *target.Survey) string {
	_, exists := nodes.Groups[g.ID]
	otherType, limit := exists && g.IsShare() != slices.Contains(nodes.Shares, g.ID), c.Config.Load().OffsetMetadataMaxBytes
	for _, o := range slices.Concat(g.Offsets, g.Unstarted) {
		switch {
		case !source.Contains(topics, o.Topic):
		case otherType:
			return "this cluster has a group of that name and of another type; delete it with `chronik group delete`"
		case len(o.Metadata) > limit && len(utf16.Encode([]rune(string(o.Metadata)))) > limit: // Kafka counts UTF-16 code units, as Java does
			return "the metadata of their offsets exceed this cluster's offset.metadata.max.bytes"
		}
	}
	return ""
}
