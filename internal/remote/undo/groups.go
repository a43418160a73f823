package undo

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// savedGroup has the offsets of a group in one topic. It has none if its
// members read the topic, but have committed nothing.
type savedGroup struct {
	ID      []byte        `json:"id"`
	Offsets []savedOffset `json:"offsets"`
	// HadMembers is group.View.HadMembers.
	HadMembers bool `json:"had_members,omitempty"`
}

type savedOffset struct {
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`
	Metadata  []byte       `json:"metadata,omitempty"`
	State     []byte       `json:"state,omitempty"`  // an encoded share.State; only the part below Offset applies
	Marked    bool         `json:"marked,omitempty"` // see group.OffsetView.Marked; from level 19 on
}

// lacksOffsets reports whether a consumer group has no offset in a partition that has had records.
// Its members then apply auto.offset.reset, which only they know: an offset at the end would make
// some skip old records, and one at the start would make others read them again.
func (g *savedGroup) lacksOffsets(tiers []metadata.Tier) bool {
	committed := map[int]bool{}
	for _, o := range g.Offsets {
		if o.State != nil {
			return false
		}
		committed[int(o.Partition)] = true
	}
	for partition, tier := range tiers {
		if tier.End > 0 && !committed[partition] {
			return g.HadMembers
		}
	}
	return false
}

// topicGroups has the offsets of all groups in a topic. It is both stored in the bucket and sent
// between nodes.
type topicGroups struct {
	Name   string        `json:"name"`
	ID     kafka.TopicID `json:"id"`
	Groups []savedGroup  `json:"groups"`
	Shards []int32       `json:"shards,omitempty"` // the partitions of __consumer_offsets that have answered
	// A survey with Close is answered with Open instead of Groups; see group.Machine.CloseTopic.
	// Older releases ignore both.
	Close *closing           `json:"close,omitempty"`
	Open  []kafka.ProducerID `json:"open,omitempty"`
	// Link is only in the bucket. It is nil if the topic had no link.
	Link *metadata.RejoinLink `json:"link,omitempty"`
}

// closing is a group.Closing between nodes.
type closing struct {
	Attempt uint64             `json:"attempt"`
	Millis  int64              `json:"ms"`
	Allowed []kafka.ProducerID `json:"allowed,omitempty"`
}

var (
	surveyRPC = peer.RPC[*topicGroups, *topicGroups]{Method: peer.TopicGroups, Request: peer.JSON[topicGroups](), Response: peer.JSON[topicGroups]()}
	groupRPC  = peer.RPC[*topicGroups, peer.None]{Method: peer.UndoGroup, Request: peer.JSON[topicGroups](), Response: peer.Empty}
)

// survey sends a request to the coordinators of all groups, and sums up their answers.
func (s *Service) survey(ctx context.Context, r *topicGroups) (sum topicGroups, err error) {
	err = s.retry(ctx, func() error {
		sum = topicGroups{}
		offsets := s.o.Store.Image().Topic(kafka.OffsetsTopic)
		if offsets == nil {
			return nil
		}
		leaders, answered := map[kafka.BrokerID]bool{}, map[int32]int{}
		for p := range offsets.Partitions.All() {
			leaders[p.Leader] = true
		}
		delete(leaders, kafka.NoLeader)
		for _, leader := range slices.Sorted(maps.Keys(leaders)) {
			part, err := call(ctx, s, leader, surveyRPC, s.answerSurvey, r)
			if err != nil {
				return fmt.Errorf("ask node %d for its groups: %w", leader, err)
			}
			sum.Groups = append(sum.Groups, part.Groups...)
			sum.Open = append(sum.Open, part.Open...)
			for _, shard := range part.Shards {
				answered[shard]++
			}
		}
		for p := range offsets.Partitions.All() {
			if answered[p.Index] != 1 {
				return kafka.ErrCoordinatorNotAvailable.With("the groups of %s-%d have no coordinator", offsets.Name, p.Index)
			}
		}
		return nil
	})
	slices.SortFunc(sum.Groups, func(a, b savedGroup) int { return bytes.Compare(a.ID, b.ID) })
	return sum, err
}

// call runs a call on a node, which may be this one.
func call[T any](ctx context.Context, s *Service, node kafka.BrokerID, rpc peer.RPC[*topicGroups, T],
	here func(context.Context, peer.Identity, *topicGroups) (T, error), r *topicGroups) (T, error) {
	if node == s.o.NodeID {
		return here(ctx, peer.Identity{}, r)
	}
	return rpc.Call(ctx, s.o.Peers, node, r)
}

func (s *Service) answerSurvey(ctx context.Context, _ peer.Identity, r *topicGroups) (*topicGroups, error) {
	if c := r.Close; c != nil {
		open, shards, err := s.o.Groups.CloseTopic(ctx, group.Closing{
			Topic: r.ID, Attempt: c.Attempt, For: time.Duration(c.Millis) * time.Millisecond, Allowed: c.Allowed,
		})
		return &topicGroups{Shards: shards, Open: open}, err
	}
	views, responded := s.o.Groups.ShardViews(ctx)
	found := &topicGroups{Shards: slices.Sorted(maps.Keys(responded))}
	for _, v := range views {
		g := savedGroup{ID: []byte(v.Group), HadMembers: v.HadMembers}
		for _, o := range v.Offsets {
			if o.Topic == r.Name && (o.TopicID == r.ID || o.TopicID.IsZero()) {
				g.Offsets = append(g.Offsets, savedOffset{
					Partition: o.Partition, Offset: o.Offset, Metadata: []byte(o.Metadata), Marked: o.Marked,
				})
			}
		}
		for _, o := range v.Shares {
			if o.TopicID == r.ID {
				g.Offsets = append(g.Offsets, savedOffset{Partition: o.Partition, Offset: o.State.End, State: o.State.AppendTo(nil)})
			}
		}
		reads := func(m group.MemberView) bool { return len(m.Partitions[r.Name]) > 0 }
		if g.Offsets != nil || slices.ContainsFunc(v.Members, reads) {
			found.Groups = append(found.Groups, g)
		}
	}
	return found, nil
}

// groupsBytesMax limits the object with the groups of a topic: millions of offsets.
const groupsBytesMax = 256 << 20

// lastGroups returns the key prefix of a topic's saved group offsets, and the highest object number
// below it; 0 if there is none. Objects cannot be replaced, so each attempt to delete the topic
// writes the next number.
func (s *Service) lastGroups(ctx context.Context, id kafka.TopicID) (prefix string, last int, err error) {
	prefix = format.UndoPrefix(s.o.Store.Image().BucketDirectory(), id) + "groups/"
	for o, err := range s.o.Bucket.List(ctx, prefix, "") {
		if err != nil {
			return "", 0, err
		}
		n, _ := strconv.Atoi(strings.TrimPrefix(o.Key, prefix)) // 0 for other keys
		last = max(last, n)
	}
	return prefix, last, nil
}

func (s *Service) writeGroups(
	ctx context.Context, id kafka.TopicID, groups []savedGroup, link *metadata.RejoinLink,
) error {
	content, err := json.Marshal(topicGroups{ID: id, Groups: groups, Link: link})
	if err != nil {
		return err
	}
	prefix, last, err := s.lastGroups(ctx, id)
	if err != nil {
		return err
	}
	return bucket.Ensure(ctx, s.o.Bucket, prefix+strconv.Itoa(last+1), content)
}

func (s *Service) readGroups(ctx context.Context, id kafka.TopicID) (saved topicGroups, _ error) {
	prefix, last, err := s.lastGroups(ctx, id)
	if err != nil || last == 0 {
		return saved, err
	}
	key := prefix + strconv.Itoa(last)
	content, err := bucket.ReadAll(ctx, s.o.Bucket, key, groupsBytesMax)
	if err != nil {
		return saved, err
	}
	if err := json.Unmarshal(content, &saved); err != nil {
		return topicGroups{}, fmt.Errorf(
			"%s is damaged; delete it to restore the topic without the offsets of its groups: %w", key, err)
	}
	return saved, nil
}

// commitsMax is the number of groups that get their offsets at the same time.
const commitsMax = 256

// commit commits the saved offsets of groups for a restored topic. Share groups get their offsets
// only once the topic exists.
func (s *Service) commit(ctx context.Context, name string, id kafka.TopicID, groups []savedGroup) error {
	var all errgroup.Group
	all.SetLimit(commitsMax)
	for _, g := range groups {
		all.Go(contain.Func(func() error {
			return s.retry(ctx, func() error {
				node, err := s.o.Groups.Coordinator(ctx, string(g.ID))
				if err == nil && node == kafka.NoLeader {
					err = kafka.ErrCoordinatorNotAvailable.With("group %s has no coordinator", g.ID)
				}
				if err == nil {
					_, err = call(ctx, s, node, groupRPC, s.answerGroup, &topicGroups{Name: name, ID: id, Groups: []savedGroup{g}})
				}
				return err
			})
		}))
	}
	return all.Wait()
}

// offsetCommitVersion is a version of OffsetCommit with leader epochs.
const offsetCommitVersion = 9

func (s *Service) answerGroup(ctx context.Context, _ peer.Identity, r *topicGroups) (none peer.None, err error) {
	if err := s.o.Store.Barrier(ctx); err != nil {
		return none, err
	}
	// Commit nothing if another topic has taken the name, or if the restore has ended and clients
	// may have committed newer offsets.
	if t := s.o.Store.Image().Topic(r.Name); t != nil && (t.ID != r.ID || !t.Loading()) {
		return none, nil
	}
	for _, g := range r.Groups {
		offsets := group.CommitTopic{Name: r.Name, ID: r.ID}
		states := &group.ShareCopy{Group: string(g.ID), Current: func(kafka.TopicID) bool { return true }}
		for _, o := range g.Offsets {
			if o.State == nil {
				p := kmsg.NewOffsetCommitRequestTopicPartition()
				p.Partition, p.Offset, p.LeaderEpoch, p.Metadata = o.Partition, int64(o.Offset), -1, new(string(o.Metadata))
				offsets.Partitions, offsets.Marked = append(offsets.Partitions, p), append(offsets.Marked, o.Marked)
			} else if state, err := share.DecodeState(o.State); err == nil { // otherwise the group starts anew
				states.States = append(states.States, group.CopiedShare{Partition: kafka.TopicPartition{Topic: r.ID, Partition: o.Partition},
					State: state.Below(max(o.Offset, 0)), Written: wall.Now(s.o.Clock).UnixMilli()})
			}
		}
		if states.States != nil {
			_, err = s.o.Groups.CopyShares(states).Wait(ctx)
		} else {
			err = s.o.Groups.CommitAll(ctx, &group.Commit{Group: string(g.ID), Version: offsetCommitVersion, Generation: -1, RetentionMillis: -1,
				Copied: true, HadMembers: g.HadMembers, Topics: []group.CommitTopic{offsets}})
		}
		if err != nil && !errors.Is(err, kafka.ErrGroupIDNotFound) { // ErrGroupIDNotFound means that a group of another type has the name now
			return none, err
		}
	}
	return none, nil
}
