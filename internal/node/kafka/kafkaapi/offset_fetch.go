package kafkaapi

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group"
)

// offsetFetch (key 9).
//
//	2   null means all topics; an error for the whole group
//	5   leader epoch (KIP-320)
//	7   require_stable (KIP-447)
//	8   several groups (KIP-709)
//	9   member (KIP-848)
//	10  topic IDs
func (h *Handlers) offsetFetch(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.OffsetFetchRequest)
	groups := requestedGroups(req)
	img := h.Store.Image()
	fetches := make([]*groupFetch, len(groups))
	for i := range groups {
		fetches[i] = newGroupFetch(img, &groups[i], req, &r.access)
	}
	named := mentions{}
	started := !slices.ContainsFunc(fetches, func(f *groupFetch) bool { return f.missing })
	if started {
		for _, f := range fetches {
			f.start(h, named)
		}
	}
	return func(ctx context.Context) Response {
		if !started { // the topic may just have been created through another node
			staleErr := h.barrier(ctx)
			img := h.Store.Image()
			for i := range fetches {
				fetches[i] = newGroupFetch(img, &groups[i], req, &r.access)
				fetches[i].staleErr = staleErr
				fetches[i].start(h, named)
			}
		}
		resp, sent := kmsg.NewPtrOffsetFetchResponse(), sentMetadata{}
		resp.Groups = lists.Map(fetches, func(f *groupFetch) kmsg.OffsetFetchResponseGroup { return f.response(ctx, h, sent) })
		if req.Version < 8 {
			return Response{Message: singleResponse(resp)}
		}
		return Response{Message: resp}
	}
}

func requestedGroups(req *kmsg.OffsetFetchRequest) []kmsg.OffsetFetchRequestGroup {
	if req.Version < 8 {
		return []kmsg.OffsetFetchRequestGroup{singleGroup(req)}
	}
	return req.Groups
}

// singleGroup converts a request before version 8, which names one group.
func singleGroup(req *kmsg.OffsetFetchRequest) kmsg.OffsetFetchRequestGroup {
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group = req.Group
	if req.Topics == nil && req.Version >= 2 {
		return g
	}
	g.Topics = []kmsg.OffsetFetchRequestGroupTopic{}
	for i := range req.Topics {
		g.Topics = append(g.Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: req.Topics[i].Topic, Partitions: req.Topics[i].Partitions})
	}
	return g
}

func singleResponse(resp *kmsg.OffsetFetchResponse) *kmsg.OffsetFetchResponse {
	g := resp.Groups[0]
	resp.Groups, resp.ErrorCode = nil, g.ErrorCode
	for i := range g.Topics {
		t := kmsg.OffsetFetchResponseTopic{Topic: g.Topics[i].Topic}
		for _, p := range g.Topics[i].Partitions {
			row := kmsg.NewOffsetFetchResponseTopicPartition()
			row.Partition, row.Offset, row.LeaderEpoch, row.Metadata, row.ErrorCode = p.Partition, p.Offset, p.LeaderEpoch, p.Metadata, p.ErrorCode
			t.Partitions = append(t.Partitions, row)
		}
		resp.Topics = append(resp.Topics, t)
	}
	return resp
}

// groupFetch is the part of an OffsetFetch for one group.
type groupFetch struct {
	req      *kmsg.OffsetFetchRequestGroup
	version  int16
	img      *metadata.Image
	access   *access
	refused  error                               // the client may not describe the group
	hidden   []kmsg.OffsetFetchRequestGroupTopic // topics that the client may not describe
	topics   []group.FetchTopic                  // nil to fetch the offsets of all topics
	unknown  []kmsg.OffsetFetchRequestGroupTopic
	missing  bool  // a topic or partition is unknown here; the response must not claim that it has no committed offset
	stable   bool  // report offsets of open transactions as errors (KIP-447)
	staleErr error // why the metadata may be stale
	op       operation[[]group.FetchedTopic]
}

func newGroupFetch(img *metadata.Image, req *kmsg.OffsetFetchRequestGroup, all *kmsg.OffsetFetchRequest, a *access) *groupFetch {
	version := all.Version
	f := &groupFetch{req: req, version: version, stable: all.RequireStable, img: img, access: a, refused: a.check(acl.Describe, acl.Group, req.Group)}
	if f.refused == nil && img.Restores() { // otherwise waiting consumers would start over without their offsets
		f.refused = kafka.ErrNotCoordinator.With("the cluster is being restored")
	}
	if req.Topics == nil || f.refused != nil {
		return f
	}
	f.topics = []group.FetchTopic{}
	for _, t := range req.Topics {
		ask := group.FetchTopic{Name: t.Topic, Partitions: t.Partitions}
		topic := img.Topic(t.Topic)
		if version >= 10 {
			if topic = img.TopicByID(t.TopicID); topic == nil {
				f.unknown, f.missing = append(f.unknown, t), true
				continue
			}
			ask.Name = topic.Name
		}
		if !a.may(acl.Describe, acl.Topic, ask.Name) {
			f.hidden = append(f.hidden, t)
			continue
		}
		f.missing = f.missing || slices.ContainsFunc(t.Partitions, func(p int32) bool { return topic == nil || topic.Partitions.At(p) == nil })
		if topic != nil {
			ask.ID = topic.ID
		}
		f.topics = append(f.topics, ask)
	}
	return f
}

// start sends the request to the coordinator unless it is refused.
func (f *groupFetch) start(h *Handlers, named mentions) {
	f.op = enqueue(cmp.Or(f.refused, named.add(f.req.Group)), func() *coordinator.Promise[[]group.FetchedTopic] {
		return h.Groups.Fetch(f.req.Group, f.req.MemberID, f.req.MemberEpoch, f.topics)
	})
}

// sentMetadata limits how often one response repeats the metadata of the same committed offset.
// Without a limit, every 4 bytes of a request could add 4 KiB to the response.
type sentMetadata map[groupPartition]int

type groupPartition struct {
	group, topic string
	partition    int32
}

func (s sentMetadata) add(id string, topics []group.FetchedTopic) error {
	for _, t := range topics {
		for _, p := range t.Partitions {
			if p.Metadata == "" {
				continue
			}
			at := groupPartition{id, t.Name, p.Partition}
			if s[at]++; s[at] > mentionsMax {
				return kafka.ErrInvalidRequest.With("the request names a partition more than %d times", mentionsMax)
			}
		}
	}
	return nil
}

func (f *groupFetch) response(ctx context.Context, h *Handlers, sent sentMetadata) kmsg.OffsetFetchResponseGroup {
	g := kmsg.OffsetFetchResponseGroup{Group: f.req.Group}
	topics, err := f.op.wait(ctx, h)
	if err == nil && f.topics != nil {
		err = sent.add(f.req.Group, topics)
	}
	if err == nil && f.staleErr != nil && f.missing {
		err = kafka.ErrNotCoordinator.With("%v", f.staleErr) // clients retry
	}
	if err != nil {
		code := h.groupError("OffsetFetch", f.req.Group, err)
		if code == kafka.ErrCoordinatorNotAvailable.Code {
			code = kafka.ErrNotCoordinator.Code // the only retriable error that consumers before Kafka 3.9 know here
		}
		if f.version >= 2 {
			g.ErrorCode = code
			return g
		}
		f.fail(&g, f.req.Topics, code)
		return g
	}
	for _, t := range topics {
		if f.topics == nil && !f.access.may(acl.Describe, acl.Topic, t.Name) { // all topics were requested
			continue
		}
		row := kmsg.OffsetFetchResponseGroupTopic{Topic: t.Name}
		if f.version >= 10 {
			topic := f.img.Topic(t.Name)
			if topic == nil { // the topic was deleted since the commit, and has no ID
				continue
			}
			row.TopicID = topic.ID
		}
		for _, p := range t.Partitions {
			one := kmsg.NewOffsetFetchResponseGroupTopicPartition()
			one.Partition, one.Offset, one.LeaderEpoch = p.Partition, int64(p.Offset), int32(p.LeaderEpoch)
			one.Metadata = &p.Metadata
			f.addMark(&one, &p)
			if p.Pending && f.stable {
				one.Offset, one.LeaderEpoch, one.Metadata = -1, -1, kmsg.StringPtr("")
				one.ErrorCode = kafka.ErrUnstableOffsetCommit.Code
			}
			row.Partitions = append(row.Partitions, one)
		}
		g.Topics = append(g.Topics, row)
	}
	f.fail(&g, f.unknown, kafka.ErrUnknownTopicID.Code)
	f.fail(&g, f.hidden, kafka.ErrTopicAuthorizationFailed.Code)
	return g
}

// fail adds topics with the same error for each partition.
func (f *groupFetch) fail(g *kmsg.OffsetFetchResponseGroup, topics []kmsg.OffsetFetchRequestGroupTopic, code int16) {
	for _, t := range topics {
		row := kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			one := kmsg.NewOffsetFetchResponseGroupTopicPartition()
			one.Partition, one.Offset, one.Metadata, one.ErrorCode = p, -1, kmsg.StringPtr(""), code
			row.Partitions = append(row.Partitions, one)
		}
		g.Topics = append(g.Topics, row)
	}
}
