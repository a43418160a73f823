package kafkaapi

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
)

// offsetCommit (key 8).
//
//	2   retention time, up to version 4
//	6   leader epoch (KIP-320)
//	7   static members
//	9   GROUP_ID_NOT_FOUND (KIP-848)
//	10  topic IDs
func (h *Handlers) offsetCommit(_ context.Context, r *Request) Reply {
	c := h.newCommit(r.Body.(*kmsg.OffsetCommitRequest), &r.access)
	if err := r.access.check(acl.Read, acl.Group, c.req.Group); err != nil {
		c.refuse(err)
		return ready(c.resp)
	}
	if c.unknown > 0 { // perhaps created through another node: look again on the write side, which may wait
		return func(ctx context.Context) Response {
			staleErr := h.barrier(ctx)
			c = h.newCommit(c.req, &r.access)
			resp := c.response(ctx, h, c.queue(h))
			if staleErr != nil {
				c.makeRetriable()
			}
			return resp
		}
	}
	op := c.queue(h)
	r.Ready = op.ready
	return func(ctx context.Context) Response { return c.response(ctx, h, op) }
}

// commit is the state of an OffsetCommit: the response, and where the coordinator's results belong.
type commit struct {
	req     *kmsg.OffsetCommitRequest
	resp    *kmsg.OffsetCommitResponse
	unknown int // number of unknown partitions
	known   group.Commit
	into    [][]*kmsg.OffsetCommitResponseTopicPartition // response rows of known
}

func (h *Handlers) newCommit(req *kmsg.OffsetCommitRequest, a *access) *commit {
	c := &commit{req: req, resp: kmsg.NewPtrOffsetCommitResponse()}
	c.known = group.Commit{
		Group: req.Group, Version: req.Version, Generation: req.Generation, MemberID: req.MemberID,
		InstanceID: req.InstanceID, RetentionMillis: req.RetentionTimeMillis,
	}
	if req.Version < 2 || req.Version > 4 {
		c.known.RetentionMillis = -1
	}
	img := h.Store.Image()
	c.resp.Topics = make([]kmsg.OffsetCommitResponseTopic, len(req.Topics))
	for i := range req.Topics {
		c.resolve(img, a, &req.Topics[i], &c.resp.Topics[i])
	}
	return c
}

func (c *commit) resolve(img *metadata.Image, a *access, t *kmsg.OffsetCommitRequestTopic, row *kmsg.OffsetCommitResponseTopic) {
	row.Topic, row.TopicID = t.Topic, t.TopicID
	row.Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, len(t.Partitions))
	topic, unknown := img.Topic(t.Topic), kafka.ErrUnknownTopicOrPartition
	if c.req.Version >= 10 {
		topic = img.TopicByID(t.TopicID)
		if topic == nil {
			unknown = kafka.ErrUnknownTopicID
		}
	}
	name, named := t.Topic, c.req.Version < 10
	if topic != nil {
		name, named = topic.Name, true
	}
	if named && !a.may(acl.Read, acl.Topic, name) {
		for j := range t.Partitions {
			row.Partitions[j].Partition, row.Partitions[j].ErrorCode = t.Partitions[j].Partition, kafka.ErrTopicAuthorizationFailed.Code
		}
		return
	}
	var known group.CommitTopic
	var into []*kmsg.OffsetCommitResponseTopicPartition
	for j := range t.Partitions {
		p := &row.Partitions[j]
		p.Partition = t.Partitions[j].Partition
		if topic == nil || topic.Partitions.At(p.Partition) == nil {
			p.ErrorCode = unknown.Code
			c.unknown++
			continue
		}
		known.Partitions = append(known.Partitions, t.Partitions[j])
		into = append(into, p)
	}
	if len(into) > 0 {
		known.Name, known.ID = topic.Name, topic.ID
		c.known.Topics = append(c.known.Topics, known)
		c.into = append(c.into, into)
	}
}

// queue sends the known partitions to the coordinator. Without any, the operation is refused, which
// leaves the response as it is.
func (c *commit) queue(h *Handlers) operation[[][]int16] {
	if len(c.into) == 0 {
		return operation[[][]int16]{refused: kafka.ErrUnknownTopicOrPartition}
	}
	return enqueue(nil, bind(h.Groups.Commit, &c.known))
}

func (c *commit) response(ctx context.Context, h *Handlers, op operation[[][]int16]) Response {
	codes, err := op.wait(ctx, h)
	c.fill(codes, h.groupError("OffsetCommit", c.req.Group, err))
	return Response{Message: c.resp}
}

// fill sets the error codes of the known partitions from codes. If failed is not 0, all get failed
// instead.
func (c *commit) fill(codes [][]int16, failed int16) {
	for i, rows := range c.into {
		for j, row := range rows {
			row.ErrorCode = failed
			if failed == 0 {
				row.ErrorCode = codes[i][j]
			}
		}
	}
}

// refuse sets an error for all partitions.
func (c *commit) refuse(err error) {
	for i := range c.resp.Topics {
		for j := range c.resp.Topics[i].Partitions {
			c.resp.Topics[i].Partitions[j].ErrorCode = kafka.CodeOf(err)
		}
	}
}

// makeRetriable replaces errors for unknown partitions, which may be due to stale metadata, with an
// error on which all clients retry.
func (c *commit) makeRetriable() {
	for i := range c.resp.Topics {
		for j := range c.resp.Topics[i].Partitions {
			if p := &c.resp.Topics[i].Partitions[j]; unknown(p.ErrorCode) {
				p.ErrorCode = kafka.ErrCoordinatorLoadInProgress.Code
			}
		}
	}
}
