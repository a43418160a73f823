package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

// groupsPerRequest keeps the source's coordinators responsive.
const groupsPerRequest = 200

// sourceGroup is a group of the source.
type sourceGroup struct {
	id      string
	state   string // "" before Kafka 2.6
	kind    string // the type, or before Kafka 3.8 the protocol type
	offsets []committed
	// unstarted are the partitions that a share group reads, but in which it has no start.
	unstarted []committed
	err       error
}

// committed is a committed offset, also between nodes.
type committed struct {
	Topic    string       `json:"topic"`
	Index    int32        `json:"index"`
	Offset   kafka.Offset `json:"offset"`
	Metadata []byte       `json:"metadata,omitempty"`
	Initial  bool         `json:"initial,omitempty"` // see group.CopiedShare
}

func compareOffsets(a, b committed) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Index, b.Index))
}

func compareGroups(a, b *sourceGroup) int { return cmp.Compare(a.id, b.id) }

// reads reports whether readOffsets has found the group in any of the topics.
func (g *sourceGroup) reads() bool { return g.offsets != nil || g.unstarted != nil }

func (g *sourceGroup) hasMembers() bool {
	return g.state != "" && g.state != "Empty" && g.state != "Dead"
}

// groups returns the selected groups that the login may describe, sorted and without offsets. After
// an error the list is incomplete.
func (s *Source) groups(ctx context.Context, scope Scope) (all []*sourceGroup, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestMax)
	defer cancel()
	for _, shard := range s.RequestSharded(ctx, kmsg.NewPtrListGroupsRequest()) {
		resp, ok := shard.Resp.(*kmsg.ListGroupsResponse)
		if err = cmp.Or(err, shard.Err); !ok || resp == nil {
			continue
		}
		err = cmp.Or(err, kerr.ErrorForCode(resp.ErrorCode))
		for _, g := range resp.Groups {
			if g.Group != "" && scope.selectsGroup(g.Group) {
				all = append(all, &sourceGroup{id: g.Group, state: g.GroupState, kind: cmp.Or(g.GroupType, g.ProtocolType)})
			}
		}
	}
	if err != nil {
		err = s.whyFailed(ctx, kmsg.ListGroups, "DESCRIBE", err)
	}
	slices.SortFunc(all, compareGroups)
	return slices.CompactFunc(all, func(a, b *sourceGroup) bool { return a.id == b.id }), err
}

// readOffsets sets the offsets of groups in the topics, which are sorted, or their errors. With
// stable, offsets in an open transaction are an error (from Kafka 2.5 on).
func (s *Source) readOffsets(ctx context.Context, groups []*sourceGroup, topics []string, stable bool) {
	ctx, cancel := context.WithTimeout(ctx, 4*requestMax)
	defer cancel()
	for part := range slices.Chunk(groups, groupsPerRequest) {
		req, asked := kmsg.NewPtrOffsetFetchRequest(), map[string]*sourceGroup{}
		req.RequireStable = stable
		for _, g := range part {
			if g.offsets, g.err = nil, nil; g.isShare() {
				g.offsets, g.unstarted, g.err = s.shareStarts(ctx, g.id, topics)
			} else {
				all := kmsg.NewOffsetFetchRequestGroup()
				all.Group, asked[g.id] = g.id, g
				req.Groups = append(req.Groups, all)
			}
		}
		if len(asked) == 0 {
			continue
		}
		var err error
		for _, shard := range s.RequestSharded(ctx, req) {
			resp, ok := shard.Resp.(*kmsg.OffsetFetchResponse)
			if !ok || resp == nil {
				err = cmp.Or(err, shard.Err)
				failGroups(shard.Req, shard.Err, asked)
				continue
			}
			for i := range resp.Groups {
				if g := asked[resp.Groups[i].Group]; g != nil {
					delete(asked, g.id)
					g.take(&resp.Groups[i], topics)
				}
			}
		}
		for _, g := range asked {
			g.err = cmp.Or(err, errors.New("the source does not respond for the group"))
		}
	}
}

func failGroups(req kmsg.Request, err error, asked map[string]*sourceGroup) {
	if req, ok := req.(*kmsg.OffsetFetchRequest); ok && err != nil {
		for _, of := range req.Groups {
			if g := asked[of.Group]; g != nil {
				delete(asked, g.id)
				g.err = err
			}
		}
	}
}

func (g *sourceGroup) take(resp *kmsg.OffsetFetchResponseGroup, topics []string) {
	if g.err = kerr.ErrorForCode(resp.ErrorCode); errors.Is(g.err, kerr.GroupIDNotFound) {
		g.err = nil
	}
	for _, t := range resp.Topics {
		if !has(topics, t.Topic) {
			continue
		}
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				g.err = kerr.ErrorForCode(p.ErrorCode)
			} else if p.Offset >= 0 {
				g.offsets = append(g.offsets, committed{
					Topic: t.Topic, Index: p.Partition, Offset: kafka.Offset(p.Offset), Metadata: []byte(*cmp.Or(p.Metadata, new("")))})
			}
		}
	}
	slices.SortFunc(g.offsets, compareOffsets)
}

// readStates fills in the states of groups, if the source's list did not include them.
func (s *Source) readStates(ctx context.Context, groups []*sourceGroup) error {
	ctx, cancel := context.WithTimeout(ctx, requestMax)
	defer cancel()
	unknown := slices.DeleteFunc(slices.Clone(groups), func(g *sourceGroup) bool { return g.state != "" })
	for part := range slices.Chunk(unknown, groupsPerRequest) {
		req, asked := kmsg.NewPtrDescribeGroupsRequest(), map[string]*sourceGroup{}
		for _, g := range part {
			req.Groups, asked[g.id] = append(req.Groups, g.id), g
		}
		resp, err := req.RequestWith(ctx, s.Client)
		if err != nil {
			return fmt.Errorf("describe the source's groups: %w", err)
		}
		for _, described := range resp.Groups {
			if g := asked[described.Group]; g != nil {
				g.state = described.State
			}
		}
	}
	return nil
}

// withMembers returns the IDs of the groups that have members.
func (s *Source) withMembers(ctx context.Context, groups []*sourceGroup) (ids []string, err error) {
	if err := s.readStates(ctx, groups); err != nil {
		return nil, err
	}
	for _, g := range groups {
		if g.hasMembers() {
			ids = append(ids, g.id)
		}
	}
	return ids, nil
}

// whyUnread says why the offsets of a group could not be read, and what to do.
func whyUnread(err error) string {
	switch {
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return "the login lacks DESCRIBE on them at the source; allow that, or select other groups with --groups"
	case errors.Is(err, kerr.UnstableOffsetCommit):
		return "their offsets are in an open transaction at the source; try again when it has ended"
	}
	return err.Error()
}
