package groupapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/share"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

// resetPlan is a change of committed offsets.
type resetPlan struct {
	*API
	client web.Client
	img    *metadata.Image
	rows   []resetRow // by topic and partition
	share  bool       // of a share group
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
	committed, kind, err := a.idleGroup(ctx, r, group)
	if err != nil {
		return nil, err
	}
	if body.Share && kind == offsetsGroup {
		return nil, web.RefuseField("share", "group %s is not a share group: delete it first, or choose another name", group)
	}
	p := &resetPlan{API: a, client: r.Client, img: a.Metadata.Image(), share: body.Share || kind == shareGroup}
	if err := p.choose(body, committed); err != nil {
		return nil, err
	}
	if len(p.rows) == 0 {
		return nil, web.RefuseField("topics", "group %s has no committed offsets: name a topic", group)
	}
	if err := p.findBounds(ctx, committed); err != nil {
		return nil, err
	}
	if exact {
		return p, p.checkInLogs()
	}
	return p, p.resolve(ctx, position)
}

// choose adds a row for each partition of a request.
func (p *resetPlan) choose(body *api.OffsetsChange, committed committedOffsets) error {
	for _, topic := range slices.Sorted(maps.Keys(body.Offsets)) {
		for key, offset := range body.Offsets[topic] {
			n, err := strconv.ParseInt(key, 10, 32)
			if err != nil || n < 0 || strconv.FormatInt(n, 10) != key {
				return web.RefuseField("offsets."+topic, "%q is not a partition number", key)
			}
			if err := p.add(topic, int32(n), offset); err != nil {
				return err
			}
		}
	}
	for _, text := range body.Topics {
		topic, partition, err := api.ParseTopicOrPartition(text)
		if err != nil {
			return web.RefuseField("topics", "%s: %v", text, err)
		}
		if err := p.add(topic, partition, kafka.NoOffset); err != nil {
			return err
		}
	}
	switch {
	case len(p.rows) > 0:
	case body.Offsets != nil:
		return web.RefuseField("offsets", "want at least one partition")
	case body.Topics != nil: // a script whose list came out empty must not reset everything
		return web.RefuseField("topics", "want at least one topic; leave the field out for all committed partitions")
	default:
		for id := range committed {
			if p.img.Partition(id) == nil {
				continue
			}
			if err := p.add(p.img.TopicByID(id.Topic).Name, id.Partition, kafka.NoOffset); err != nil {
				return err
			}
		}
	}
	slices.SortFunc(p.rows, func(a, b resetRow) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	p.rows = slices.CompactFunc(p.rows, func(a, b resetRow) bool { return a.id == b.id })
	return nil
}

// add adds a partition, or all partitions of the topic for -1.
func (p *resetPlan) add(name string, partition int32, to kafka.Offset) error {
	if err := p.client.Require(acl.Read, acl.Topic, name); err != nil {
		return err
	}
	t, err := web.FindTopic(p.img, name)
	if err != nil {
		return err
	}
	first, last := partition, partition
	if partition < 0 {
		first, last = 0, int32(t.Partitions.Len()-1)
	} else if t.Partitions.At(partition) == nil {
		return kafka.ErrUnknownTopicOrPartition.With(
			"topic %s has no partition %d, only 0 to %d", name, partition, t.Partitions.Len()-1)
	}
	for i := first; i <= last; i++ {
		p.rows = append(p.rows, resetRow{PartitionReset: api.PartitionReset{Topic: name, Partition: i, To: to}, id: t.TopicPartition(i)})
	}
	return nil
}

// findBounds sets the old offset and the bounds of each row. It asks the leaders: the end of a
// follower may lack records.
func (p *resetPlan) findBounds(ctx context.Context, committed committedOffsets) error {
	ids := make([]kafka.TopicPartition, len(p.rows))
	for i := range p.rows {
		ids[i] = p.rows[i].id
	}
	found := p.Bounds.AtLeaders(ctx, ids)
	for i := range p.rows {
		row := &p.rows[i]
		b, ok := found[row.id]
		if !ok {
			return row.unknown("its leader does not respond")
		}
		row.Start, row.End, row.From = b.Start, b.End, kafka.NoOffset
		if old, ok := committed[row.id]; ok {
			row.From, row.queue = old.offset, old.queue
		}
	}
	return nil
}

func (r *resetRow) unknown(why any) error {
	return web.Refuse(http.StatusServiceUnavailable, kafka.ErrLeaderNotAvailable.With(
		"the offsets of %s/%d are unknown: %v; `chronik explain %[1]s/%[2]d` shows what it waits for", r.Topic, r.Partition, why))
}

// checkInLogs refuses exact offsets outside of their logs, from which consumers would continue
// wherever auto.offset.reset says.
func (p *resetPlan) checkInLogs() error {
	for _, r := range p.rows {
		if r.To < r.Start || r.To > r.End {
			return web.Refuse(http.StatusConflict, kafka.ErrOffsetOutOfRange.With(
				"offset %d is outside of %s/%d, which now has the offsets %d to %d: repeat the dry run",
				r.To, r.Topic, r.Partition, r.Start, r.End))
		}
	}
	return nil
}

// resolve sets the new offset of each row.
func (p *resetPlan) resolve(ctx context.Context, position api.Position) error {
	byLeader := map[kafka.BrokerID][]*resetRow{}
	end, timed := kafka.Offset(0), false
	for i := range p.rows {
		row := &p.rows[i]
		end = max(end, row.End)
		if position.Kind == api.AtTime {
			leader := p.img.Partition(row.id).Leader
			byLeader[leader] = append(byLeader[leader], row)
		} else {
			row.To = position.Offset(row.Start, row.End, kafka.NoOffset)
		}
	}
	for leader, rows := range byLeader {
		req := kmsg.NewPtrListOffsetsRequest()
		for _, row := range rows {
			at := kmsg.NewListOffsetsRequestTopicPartition()
			at.Partition, at.Timestamp = row.Partition, position.N
			req.Topics = append(req.Topics,
				kmsg.ListOffsetsRequestTopic{Topic: row.Topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{at}})
		}
		resp, err := p.client.Call(ctx, leader, req)
		if err != nil {
			return rows[0].unknown(err)
		}
		for i, row := range rows {
			found := resp.(*kmsg.ListOffsetsResponse).Topics[i].Partitions[0]
			if found.ErrorCode != 0 {
				return row.unknown(kafka.ByCode(found.ErrorCode))
			}
			row.To = position.Offset(row.Start, row.End, kafka.Offset(found.Offset))
			timed = timed || found.Offset >= 0
		}
	}
	if err := position.CheckReach(end, timed, p.Now()); err != nil {
		return web.RefuseField("to", "%v", err)
	}
	return nil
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

// view returns what the plan skips and repeats.
func (p *resetPlan) view(ctx context.Context) *api.ResetView {
	var moved, left []bounds.Span
	basis := sha256.New()
	for _, r := range p.rows {
		s, _ := r.moved()
		moved, left = append(moved, s), append(left, r.left())
		_, _ = fmt.Fprintln(basis, r.id.Topic, r.Partition, r.From)
		if r.queue != nil {
			_, _ = fmt.Fprintln(basis, r.queue.Next, r.queue.Unfinished)
		}
	}
	notRecords, times := p.Bounds.Skipped(ctx, moved), p.Bounds.FirstTimes(ctx, left)
	v := &api.ResetView{Basis: hex.EncodeToString(basis.Sum(nil)[:12])}
	for _, r := range p.rows {
		if s, forward := r.moved(); forward {
			r.Skipped = int64(s.To-s.From) - notRecords[s]
		} else {
			r.ReadAgain = int64(s.To-s.From) - notRecords[s]
		}
		if r.queue != nil {
			r.addWindow()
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
