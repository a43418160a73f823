package kafkaapi

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
)

// Kafka has no requests of their own for the repair of a group. An administrator resets offsets
// with the OffsetCommit that consumers send, and removes a member with the request with which it
// would leave. This file tells these changes from the work of consumers, which would flood the
// audit log.

// groupWork is what a connection has done in groups. It is kept only if there is an audit log.
type groupWork struct {
	isMember atomic.Bool          // it has sent a request that only members send
	commits  map[string]*progress // by group; only replies use it
}

// progress has the offsets that a connection has committed for a group without being a member.
type progress struct {
	last    time.Time
	offsets map[kafka.TopicPartition]int64
}

// progressPause is the longest pause between two commits that count as the progress of a consumer.
const progressPause = time.Minute

// removals describes the members that a request removes on behalf of someone else.
func removals(r *Request) (changes []string) {
	if r.Conn == nil {
		return nil
	}
	work := &r.Conn.groups
	remove := func(group, member string) {
		changes = append(changes, fmt.Sprintf("member %s of group %s: removed", member, group))
	}
	heartbeat := func(group, member string, epoch int32) {
		if epoch >= 0 {
			work.isMember.Store(true)
		} else if !work.isMember.Load() {
			remove(group, member)
		}
	}
	switch req := r.Body.(type) {
	case *kmsg.JoinGroupRequest, *kmsg.HeartbeatRequest:
		work.isMember.Store(true)
	case *kmsg.ConsumerGroupHeartbeatRequest:
		heartbeat(req.Group, req.MemberID, req.MemberEpoch)
	case *kmsg.ShareGroupHeartbeatRequest:
		heartbeat(req.GroupID, req.MemberID, req.MemberEpoch)
	case *kmsg.StreamsGroupHeartbeatRequest:
		heartbeat(req.Group, req.MemberID, req.MemberEpoch)
	case *kmsg.LeaveGroupRequest:
		members := req.Members
		if req.Version < 3 {
			members = []kmsg.LeaveGroupRequestMember{{MemberID: req.MemberID}}
		}
		for _, m := range members {
			// Some clients leave over another connection, but their member IDs begin with their
			// client IDs. The tools of Kafka and chronik state that an administrator is at work.
			leaves := work.isMember.Load() || strings.HasPrefix(m.MemberID, r.ClientID+"-")
			stated := strings.Contains(kafka.OrEmpty(m.Reason), "by an admin")
			if m.MemberID == "" && m.InstanceID != nil {
				remove(req.Group, *m.InstanceID)
			} else if m.MemberID != NoMember && (stated || !leaves) {
				remove(req.Group, m.MemberID)
			}
		}
	}
	return changes
}

// auditCommit notes the offsets that a client has stored for a group of which it is no member.
//
// A consumer that assigns its own partitions commits in the same way, every few seconds. Commits
// that only advance the recent ones of their connection are therefore left out. For example, of the
// offsets 10, 20, 30 and 5, the log gets 10 and 5. Kafka's admin client is no consumer, and often
// keeps its connection, so all its commits count.
func (h *Handlers) auditCommit(r *Request, c *commit) {
	// Calls within the node have no connection ID. They come from HTTP routes, which write their
	// own events.
	if h.Audit == nil || c.req.Generation >= 0 || r.Conn == nil || r.Conn.ID == 0 {
		return
	}
	administers := strings.HasPrefix(r.ClientID, adminClientPrefix)
	var before *progress
	var moved []string
	for i, topic := range c.known.Topics {
		var partitions []string
		for j, p := range topic.Partitions {
			if c.into[i][j].ErrorCode != 0 {
				continue
			}
			if before == nil {
				before = r.Conn.groups.progressOf(c.req.Group, h.Clock.Now())
			}
			id := kafka.TopicPartition{Topic: topic.ID, Partition: p.Partition}
			if offset, known := before.offsets[id]; administers || !known || p.Offset < offset {
				partitions = append(partitions, fmt.Sprintf("%s/%d at %d", topic.Name, p.Partition, p.Offset))
			}
			before.offsets[id] = p.Offset
		}
		if partitions != nil {
			moved = append(moved, human.List(partitions, partitionsAudited))
		}
	}
	if moved != nil {
		slices.Sort(moved)
		r.changed = fmt.Sprintf("offsets of group %s: %s", c.req.Group, strings.Join(moved, "; "))
	}
}

// adminClientPrefix begins the default client ID of Java's admin client.
const adminClientPrefix = "adminclient-"

// partitionsAudited limits the partitions of one topic that an event lists.
const partitionsAudited = 20

// progressOf returns the connection's recent commits for a group, and notes another one.
func (w *groupWork) progressOf(group string, now time.Time) *progress {
	paused := func(_ string, p *progress) bool { return now.Sub(p.last) > progressPause }
	p := w.commits[group]
	if p == nil || paused(group, p) {
		if w.commits == nil {
			w.commits = map[string]*progress{}
		}
		maps.DeleteFunc(w.commits, paused)
		p = &progress{offsets: map[kafka.TopicPartition]int64{}}
		w.commits[strings.Clone(group)] = p
	}
	p.last = now
	return p
}

// deletedOffsets returns the partitions in which a request can delete an offset. A dry run names
// only a partition that cannot exist.
func deletedOffsets(t *kmsg.OffsetDeleteRequestTopic) (names []string) {
	for _, p := range t.Partitions {
		if p.Partition >= 0 {
			names = append(names, fmt.Sprintf("%s/%d", t.Topic, p.Partition))
		}
	}
	return names
}
