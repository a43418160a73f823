package link

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
)

// sendBytes limits the batches of a return, unless one record is larger.
const sendBytes = 512 << 10

// sender returns one partition. Produce chooses the offsets and refuses markers, so the offsets
// differ from the first marker, aborted record or gap on.
type sender struct {
	own      cursor
	there    *side
	topic    kafka.TopicID
	producer kafka.Producer
	limit    int          // of a batch, in bytes
	base     kafka.Offset // at the source, where the producer's records begin at the earliest
	end      kafka.Offset // at the source, after the last record that was placed
	sequence int32
	groups   []*groupOffset // ascending; those that are not translated yet

	records  int64
	differs  string // says where offsets differ first
	warnings []string
}

func (c *steps) sendAll(ctx context.Context, j *job, status *Status, catalog *Catalog, topics []linkedTopic) error {
	if err := c.connect(ctx); err != nil {
		return err
	}
	defer c.source.Close()
	defer func() { j.result = c.Progress }()
	offsets, err := c.ownGroups(ctx, status.Image, topics)
	if err != nil {
		return err
	}
	here, there := c.s.here(c.Call, j), c.s.there(c.source, catalog)
	var all []*sender
	for _, t := range topics {
		var r returning
		if err := json.Unmarshal([]byte(t.Notes[returnNote]), &r); err != nil {
			return refusal("topic %s has an unreadable note of its return: %v", t.Name, err)
		}
		largest, _ := strconv.Atoi(t.Config["max.message.bytes"]) // 0 if it is not set
		for _, n := range partitionsOf(t) {
			d := &sender{there: there, topic: t.id(), producer: r.Producer, limit: min(sendBytes, cmp.Or(largest/2, sendBytes)), groups: offsets[n]}
			if int(n.Index) < len(r.Ends) {
				d.base = r.Ends[n.Index]
			}
			from := min(d.base, status.Image.LinkedPartition(t.TopicPartition(n.Index)).Cutover)
			d.own = cursor{side: here, name: n, from: from, to: status.Partitions[n].End, compacted: true}
			all = append(all, d)
		}
	}
	group, sending := errgroup.WithContext(ctx)
	group.SetLimit(partitionsAtOnce)
	for _, d := range all {
		group.Go(func() error { return d.run(sending) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	for _, d := range all {
		c.Warnings = append(c.Warnings, d.warnings...)
		c.Did = append(c.Did, fmt.Sprintf("returned %d records of %s, which ends at offset %d here and at %d at the source; %s",
			d.records, d.own.name, d.own.to, d.end, cmp.Or(d.differs, "all records have the same offsets")))
	}
	return c.commitThere(ctx, offsets)
}

// next moves to the next committed record.
func (d *sender) next(ctx context.Context) error {
	for {
		if err := d.own.advance(ctx); err != nil || !d.own.ok || d.own.committed() {
			return err
		}
	}
}

// place notes the offset that a record has got at the source.
func (d *sender) place(here, there kafka.Offset) {
	if here != there && d.differs == "" {
		d.differs = fmt.Sprintf("offsets differ from %d on, which is %d there", here, there)
	}
	for len(d.groups) > 0 && d.groups[0].here <= here {
		d.groups[0].there, d.groups = d.end, d.groups[1:]
	}
	d.records, d.end = d.records+1, there+1
}

func (d *sender) run(ctx context.Context) error {
	from := d.own.from
	for d.end = d.base; len(d.groups) > 0 && d.groups[0].here <= from; d.groups = d.groups[1:] {
		d.groups[0].there = d.groups[0].here
	}
	if d.base > from {
		d.warnings = append(d.warnings, fmt.Sprintf("%s: the source has got offsets %d to %d from other producers; groups that have read on here skip them", d.own.name, from, d.base-1))
	}
	if err := cmp.Or(d.next(ctx), d.skipSent(ctx)); err != nil {
		return err
	}
	b := record.NewBuilder()
	var offsets []kafka.Offset
	var headers []record.Header
	for d.own.ok {
		b.Reset()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Codec = d.producer.ID, d.producer.Epoch, d.sequence, d.own.batch.Codec()
		for offsets = offsets[:0]; d.own.ok && (b.Count() == 0 || b.Size()+d.own.records.End-d.own.records.Begin < d.limit); {
			headers = headers[:0]
			for name, value := range d.own.Headers() {
				headers = append(headers, record.Header{Key: string(name), Value: value})
			}
			b.Add(d.own.Timestamp, d.own.Key, d.own.Value, headers...)
			offsets = append(offsets, d.own.Offset)
			if err := d.next(ctx); err != nil {
				return err
			}
		}
		base, err := d.produce(ctx, b)
		if err != nil {
			return err
		}
		for i, at := range offsets {
			d.place(at, base+kafka.Offset(i))
		}
		d.sequence = record.AddSequence(d.sequence, int32(len(offsets)))
	}
	if d.own.from > from {
		d.warnings = append(d.warnings, fmt.Sprintf("%s: retention has deleted records between offsets %d and %d before their return", d.own.name, from, d.own.from))
	}
	for _, g := range d.groups {
		g.there = d.end
	}
	return nil
}

// skipSent passes the records that an earlier attempt has sent.
func (d *sender) skipSent(ctx context.Context) (err error) {
	sent := cursor{side: d.there, name: d.own.name, from: d.base}
	if sent.to, err = d.there.stable(ctx, sent.name); err != nil {
		return err
	}
	var mine, their []byte
	unmatched := false
	for err = sent.advance(ctx); err == nil && sent.ok; err = sent.advance(ctx) {
		if sent.batch.ProducerID() != d.producer.ID {
			continue
		}
		d.sequence = record.AddSequence(sent.batch.LastSequence(), 1)
		if d.own.ok {
			mine, their = appendContent(mine[:0], &d.own.View), appendContent(their[:0], &sent.View)
		}
		if !d.own.ok || !bytes.Equal(mine, their) || d.own.Timestamp != sent.Timestamp && sent.batch.TimestampType() != record.LogAppendTime {
			unmatched = true
			continue
		}
		d.place(d.own.Offset, sent.Offset)
		if err := d.next(ctx); err != nil {
			return err
		}
	}
	if unmatched || sent.from > d.base {
		d.warnings = append(d.warnings, fmt.Sprintf("%s: retention or compaction has removed records of an earlier attempt; the source may get some twice", sent.name))
	}
	return err
}

var errOvertaken = errors.New("the source has another batch in that place of the sequence; comparing again")

func (d *sender) produce(ctx context.Context, b *record.Builder) (base kafka.Offset, err error) {
	o := &d.there.s.o
	batch, err := b.AppendTo(nil, o.Codecs)
	if err != nil {
		return 0, err
	}
	d.there.spend(ctx, len(batch))
	n, denied, overtaken := d.own.name, 0, false
	err = d.there.atLeader(ctx, n, func(ctx context.Context, leader kafka.BrokerID, id kafka.TopicID) error {
		if t := o.Store.Image().LinkedTopic(d.topic); t == nil || t.State != metadata.LinkReturning {
			return refusal("the return was cancelled, or another call has completed it")
		}
		req := kmsg.NewPtrProduceRequest()
		req.Acks, req.TimeoutMillis = -1, 20000
		req.Topics = []kmsg.ProduceRequestTopic{{Topic: n.Topic, TopicID: id, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: n.Index, Records: batch}}}}
		response, err := d.there.call(ctx, leader, req)
		if err != nil {
			return err
		}
		resp := response.(*kmsg.ProduceResponse)
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			return errNoAnswer
		}
		p := resp.Topics[0].Partitions[0]
		base, err = kafka.Offset(p.BaseOffset), kerr.ErrorForCode(p.ErrorCode)
		if overtaken = errors.Is(err, kerr.OutOfOrderSequenceNumber) || errors.Is(err, kerr.DuplicateSequenceNumber); overtaken {
			return nil
		}
		if denied++; denied < 10 && errors.Is(err, kerr.TopicAuthorizationFailed) {
			return errors.New("the broker still has the fence")
		}
		return err
	})
	if err == nil && overtaken {
		err = fmt.Errorf("%s: %w", n, errOvertaken)
	}
	return base, err
}
