package groupapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/share"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

// resetPlan is a change of committed offsets.
type resetPlan struct {
	*admin.ResetPlan
	queue map[admin.Partition]*api.QueuePartition // see idleGroup
}

type resetRow struct {
	api.PartitionReset
	id    kafka.TopicPartition
	queue *api.QueuePartition // nil unless a share group has a state in the partition
}

// planReset returns the old and the new offset of each partition that a request names.
func (a *API) planReset(ctx context.Context, r *web.Request, group string, body *api.OffsetsChange) (*resetPlan, error) {
	exact := body.Offsets != nil
	position, err := api.ParsePosition(body.To, a.Now())
	switch {
	case exact == (body.To != ""):
		return nil, web.RefuseField("to", "want either to (start, end, an offset, -N or @TIME) or offsets")
	case err != nil:
		return nil, web.RefuseField("to", "%v", err)
	case exact && body.Topics != nil:
		return nil, web.RefuseField("topics", "applies only to the field to")
	case body.Share && a.Metadata.Image().Level() < share.Level:
		return nil, web.RefuseField("share", "share groups need cluster level %d: run `chronik cluster upgrade`", share.Level)
	}
	named, offsets, err := a.namedPartitions(r, body)
	if err != nil {
		return nil, err
	}
	g, err := a.idleGroup(ctx, r, group)
	if err != nil {
		return nil, err
	}
	if len(named) == 0 {
		for _, topic := range g.Topics() {
			if err := r.Client.Require(acl.Read, acl.Topic, topic); err != nil {
				return nil, err
			}
		}
	}
	plan, err := a.adminOf(r, group).PlanReset(ctx, g.Progress,
		admin.Reset{Partitions: named, To: position, Now: a.Now(), Share: body.Share, Measure: a.findBounds})
	if err != nil {
		return nil, resetError(err)
	}
	for _, l := range plan.Logs {
		// From outside of the log, consumers would continue wherever auto.offset.reset says.
		if to, ok := offsets[l.Partition]; ok && (to < l.Start || to > l.End) {
			return nil, web.Refuse(http.StatusConflict, kafka.ErrOffsetOutOfRange.With(
				"offset %d is outside of %v, which now has the offsets %d to %d: repeat the dry run", to, l.Partition, l.Start, l.End))
		} else if ok {
			l.To = to
		}
	}
	return &resetPlan{plan, g.queue}, nil
}

// namedPartitions returns the partitions that a request names, and the exact offsets that it has
// for them. The client must be allowed to read their topics.
func (a *API) namedPartitions(r *web.Request, body *api.OffsetsChange) (named []admin.Partition, offsets map[admin.Partition]int64, _ error) {
	offsets = map[admin.Partition]int64{}
	for _, topic := range slices.Sorted(maps.Keys(body.Offsets)) {
		for key, offset := range body.Offsets[topic] {
			n, err := strconv.ParseInt(key, 10, 32)
			if err != nil || n < 0 || strconv.FormatInt(n, 10) != key {
				return nil, nil, web.RefuseField("offsets."+topic, "%q is not a partition number", key)
			}
			p := admin.Partition{Topic: topic, Index: int32(n)}
			named, offsets[p] = append(named, p), int64(offset)
		}
	}
	for _, text := range body.Topics {
		topic, index, err := api.ParseTopicOrPartition(text)
		if err != nil {
			return nil, nil, web.RefuseField("topics", "%s: %v", text, err)
		}
		named = append(named, admin.Partition{Topic: topic, Index: index})
	}
	switch {
	case len(named) > 0:
	case body.Offsets != nil:
		return nil, nil, web.RefuseField("offsets", "want at least one partition")
	case body.Topics != nil: // a script whose list came out empty must not reset everything
		return nil, nil, web.RefuseField("topics", "want at least one topic; leave the field out for all committed partitions")
	}
	for _, p := range named {
		_, missing := web.FindTopic(a.Metadata.Image(), p.Topic)
		if err := cmp.Or(r.Client.Require(acl.Read, acl.Topic, p.Topic), missing); err != nil {
			return nil, nil, err
		}
	}
	return named, offsets, nil
}

// findBounds gets the bounds of logs from their leaders: the end of a follower may lack records.
func (a *API) findBounds(ctx context.Context, logs []*admin.Log) {
	var ids []kafka.TopicPartition
	for _, l := range logs {
		ids = append(ids, l.ID)
	}
	found := a.Bounds.AtLeaders(ctx, ids)
	for _, l := range logs {
		b, ok := found[l.ID]
		if l.Start, l.End = int64(b.Start), int64(b.End); !ok {
			l.Err = errors.New("its leader does not respond")
		}
	}
}

// resetError returns the refusal for an error of [admin.Client.PlanReset].
func resetError(err error) error {
	if l, ok := errors.AsType[*admin.LogError](err); ok {
		return web.Refuse(http.StatusServiceUnavailable, kafka.ErrLeaderNotAvailable.With(
			"the offsets of %v are unknown: %v; `chronik explain %[1]v` shows what it waits for", l.Partition, l.Err))
	}
	switch mistake, ok := errors.AsType[*admin.InputError](err); {
	case !ok:
		return err
	case mistake.Kind == admin.NoPartition:
		return kafka.ErrUnknownTopicOrPartition.With("%v", err)
	case mistake.Kind == admin.NoOffsets:
		return web.RefuseField("topics", "%v: name a topic", err)
	case mistake.Kind == admin.NotShareGroup:
		return web.RefuseField("share", "%v", err)
	}
	return web.RefuseField("to", "%v", err)
}

// moved returns the offsets between the group's old position and its new one.
func (r *resetRow) moved() (s bounds.Span, forward bool) {
	from := r.From
	if r.queue != nil {
		from = r.queue.Next
	}
	from = min(max(from, r.Start), r.End)
	return bounds.Span{ID: r.id, From: min(from, r.To), To: max(from, r.To)}, r.To > from
}

func (r *resetRow) left() bounds.Span { return bounds.Span{ID: r.id, From: r.To, To: r.End} }

// resetView returns how many records a plan skips and repeats.
func (a *API) resetView(ctx context.Context, p *resetPlan) *api.ResetView {
	var rows []resetRow
	var moved, left []bounds.Span
	basis := sha256.New()
	for _, l := range p.Logs {
		r := resetRow{api.PartitionReset{
			Topic: l.Topic, Partition: l.Index,
			From: kafka.Offset(p.From(l)), To: kafka.Offset(l.To), Start: kafka.Offset(l.Start), End: kafka.Offset(l.End),
		}, l.ID, p.queue[l.Partition]}
		rows = append(rows, r)
		s, _ := r.moved()
		moved, left = append(moved, s), append(left, r.left())
		_, _ = fmt.Fprintln(basis, r.id.Topic, r.Partition, r.From)
		if r.queue != nil {
			_, _ = fmt.Fprintln(basis, r.queue.Next, r.queue.Unfinished)
		}
	}
	notRecords, times := a.Bounds.Skipped(ctx, moved), a.Bounds.FirstTimes(ctx, left)
	v := &api.ResetView{Basis: hex.EncodeToString(basis.Sum(nil)[:12])}
	for _, r := range rows {
		if s, forward := r.moved(); forward {
			r.Skipped = int64(s.To-s.From) - notRecords[s]
		} else {
			r.ReadAgain = int64(s.To-s.From) - notRecords[s]
		}
		if r.queue != nil {
			// Correct the counts for the unfinished records before Next. For a new offset among
			// these, the counts are upper limits.
			passed := min(r.queue.Unfinished, int64(max(r.To-max(r.From, r.Start), 0)))
			r.Skipped, r.ReadAgain = r.Skipped+passed, max(r.ReadAgain-(r.queue.Unfinished-passed), 0)
		}
		if millis, ok := times[r.left()]; ok {
			r.Time = recordTime(millis)
		}
		v.Skipped, v.ReadAgain = v.Skipped+r.Skipped, v.ReadAgain+r.ReadAgain
		v.Partitions = append(v.Partitions, r.PartitionReset)
	}
	return v
}

// recordTime returns a producer's timestamp; nil if JSON cannot represent it.
func recordTime(millis int64) *time.Time {
	if t := time.UnixMilli(millis).UTC(); t.Year() <= 9999 {
		return &t
	}
	return nil
}
