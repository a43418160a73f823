package cutover

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"chronik/internal/base/contain"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/rangeread"
	"chronik/internal/base/record"
	"chronik/internal/cluster/dedup"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/compare"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

const (
	// sendBytes limits the batches that are sent back to the source (Runner.Back), unless one
	// record is larger.
	sendBytes = 512 << 10
	// rangesMax limits the offset ranges in a warning about other producers' records. If there are
	// more, the last range is extended to cover them.
	rangesMax = 10

	sizeKey     = "max.message.bytes"
	mayNotWrite = "the link's login may not write at the source; allow WRITE on the topics (before Kafka 2.8 also " +
		"IDEMPOTENT_WRITE on the cluster), and remove a fence that the link has not made"
)

// sender produces one partition's records back to the source.
//
// The source assigns the offsets, and only committed records are sent. Suppose that offsets 100 and
// 101 here are a transaction, 102 is its marker, and 103 is the next record. At the source that
// record gets offset 102. So offsets differ after the first marker, aborted record or gap, and the
// sender translates the groups' offsets as it passes them: a group at 103 here must continue at 102
// there, or it would skip a record.
type sender struct {
	own      compare.Cursor
	sent     compare.Cursor // reads the records written to the source since the move back began
	topic    kafka.TopicID
	producer kafka.Producer
	resumes  bool // the move back has begun, so the source may have some of the records
	limits   limits
	limit    int          // the size limit of a batch, in bytes
	end      kafka.Offset // the source's offset after the last record known to have arrived there
	seen     kafka.Offset // the source's offset after the last known record of any producer
	sequence int32
	holes    bool           // the source has deleted records that an earlier attempt may have sent
	groups   []*groupOffset // the group offsets that are not translated yet, ascending

	records  int64
	differs  string            // describes the first place where the two clusters' offsets differ
	foreign  [][2]kafka.Offset // ranges at the source that other producers have written
	warnings []string
}

func (c *steps) sendAll(ctx context.Context, j *job, status *target.Status, catalog *source.Catalog, topics []target.Topic) error {
	offsets, err := c.ownGroups(ctx, topics)
	if err != nil {
		return err
	}
	all, err := c.senders(ctx, j, status, catalog, topics)
	if err != nil {
		return err
	}
	group, sending := errgroup.WithContext(ctx)
	group.SetLimit(partitionsAtOnce)
	for _, d := range all {
		d.groups = offsets[d.own.Name]
		group.Go(contain.Func(func() error { return d.run(sending) }))
	}
	if err := group.Wait(); err != nil {
		return err
	}
	ends := map[source.Name]kafka.Offset{}
	for _, d := range all {
		ends[d.own.Name] = d.end
		c.Warnings = append(c.Warnings, d.warnings...)
		c.Did = append(c.Did, fmt.Sprintf("returned %s of %s, which ends at offset %d here and at %d at the source; %s",
			human.Count(d.records, "record"), d.own.Name, d.own.To, d.end, cmp.Or(d.differs, "all records have the same offsets")))
	}
	if cleaned, err := c.cleaned(ctx, topics); err != nil { // check again: compaction has continued meanwhile
		return err
	} else if cleaned != "" {
		c.warn("%s", cleaned)
	}
	if err := c.commitThere(ctx, target.NamesOf(topics), offsets); err != nil {
		return err
	}
	changes := lists.Map(topics, func(t target.Topic) metadata.ChangeLinkedTopic {
		return target.Noting(t, sentNote, noteOfEnds(t, ends))
	})
	return c.s.ChangeTopics(ctx, c.Link, changes)
}

func (c *steps) senders(ctx context.Context, j *job, status *target.Status, catalog *source.Catalog, topics []target.Topic) (all []*sender, err error) {
	configs, err := c.source.TopicConfigs(ctx, target.NamesOf(topics))
	if err != nil {
		return nil, err
	}
	here, there := compare.Here(c.s.Cluster, c.Call, &j.bytes), compare.There(c.s.Cluster, c.source, catalog)
	compacted := func(config map[string]string) bool { return strings.Contains(config["cleanup.policy"], "compact") }
	for _, t := range topics {
		var r returning
		resumes := t.Notes[returnNote] != ""
		if err := json.Unmarshal([]byte(t.Notes[returnNote]), &r); resumes && err != nil {
			return nil, finding.Refusal("cannot read the saved progress of the return of topic %s: %v", t.Name, err)
		}
		config := configs[t.Name].Values
		largest, _ := strconv.Atoi(cmp.Or(config[sizeKey], t.Config[sizeKey])) // 0 if it is not set
		for _, n := range target.PartitionsOf(t) {
			d := &sender{topic: t.TopicID(), producer: r.Producer, limit: min(sendBytes, cmp.Or(largest/2, sendBytes))}
			d.resumes = resumes
			d.limits = limitsOf(config)
			d.limit = int(min(int64(d.limit), d.limits.size.value/2))
			if int(n.Index) < len(r.Ends) {
				d.end = r.Ends[n.Index]
			}
			from := max(0, status.Image.LinkedPartition(t.TopicPartition(n.Index)).Cutover)
			if resumes {
				from = min(from, d.end)
			}
			d.own = compare.Cursor{Side: here, Name: n, From: from, To: status.Partitions[n].End, Compacted: compacted(t.Config)}
			d.sent = compare.Cursor{Side: there, Name: n, From: d.end, Uncommitted: true, Compacted: compacted(config)}
			all = append(all, d)
		}
	}
	return all, nil
}

// next moves to the next committed record.
func (d *sender) next(ctx context.Context) error {
	for {
		if err := d.own.Advance(ctx); err != nil || !d.own.OK || d.own.Batch.Committed() {
			return err
		}
	}
}

// place records a record's offset at the source, and translates the groups' offsets up to it.
func (d *sender) place(here, there kafka.Offset) {
	if here != there && d.differs == "" {
		d.differs = fmt.Sprintf("offsets differ from %d on, which is %d there", here, there)
	}
	for len(d.groups) > 0 && d.groups[0].here <= here {
		d.groups[0].there, d.groups = d.end, d.groups[1:]
	}
	d.records, d.end = d.records+1, there+1
}

// others records that other producers have written the offsets [from, to) at the source.
func (d *sender) others(from, to kafka.Offset) {
	switch n := len(d.foreign); {
	case from >= to:
	case n > 0 && (d.foreign[n-1][1] == from || n == rangesMax):
		d.foreign[n-1][1] = to
	default:
		d.foreign = append(d.foreign, [2]kafka.Offset{from, to})
	}
}

func (d *sender) warn(format string, args ...any) {
	d.warnings = append(d.warnings, d.own.Name.String()+": "+fmt.Sprintf(format, args...))
}

func (d *sender) run(ctx context.Context) error {
	defer compare.Pair(&d.own, &d.sent)()
	from := d.own.From
	for ; len(d.groups) > 0 && d.groups[0].here <= from; d.groups = d.groups[1:] {
		d.groups[0].there = d.groups[0].here
	}
	d.others(from, d.end)
	if err := cmp.Or(d.next(ctx), d.skipSent(ctx)); err != nil {
		return err
	}
	b := record.NewBuilder()
	var offsets []kafka.Offset
	var headers []record.Header
	for d.own.OK {
		b.Reset()
		b.ProducerID, b.Codec = d.producer.ID, d.own.Batch.Codec()
		for offsets = offsets[:0]; d.own.OK && (b.Count() == 0 || b.Size()+d.own.Records.End-d.own.Records.Begin < d.limit); {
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
		base, err := d.send(ctx, b)
		if err != nil {
			return err
		}
		d.others(d.seen, base)
		for i, at := range offsets {
			d.place(at, base+kafka.Offset(i))
		}
		d.sequence, d.seen = record.AddSequence(d.sequence, int32(len(offsets))), d.end
	}
	if d.own.From > from {
		d.warn("retention has deleted records between offsets %d and %d before their return", from, d.own.From)
	}
	ranges := lists.Map(d.foreign, func(r [2]kafka.Offset) string { return fmt.Sprintf("%d to %d", r[0], r[1]-1) })
	if ranges != nil {
		d.warn("other producers have written offsets %s at the source; groups whose returned offsets are higher skip them", strings.Join(ranges, ", "))
	}
	for _, g := range d.groups {
		g.there = d.end
	}
	return nil
}

// skipSent skips the records that an earlier attempt has sent.
func (d *sender) skipSent(ctx context.Context) (err error) {
	sent := &d.sent
	if sent.To, err = sent.Side.End(ctx, sent.Name, compare.ReadUncommitted); err != nil {
		return err
	}
	var mine, their []byte
	unmatched, missing := false, sent.To-sent.From
	for err = sent.Advance(ctx); err == nil && sent.OK; err = sent.Advance(ctx) {
		if missing--; sent.Batch.ProducerID() != d.producer.ID {
			d.others(sent.Offset, sent.Offset+1)
			continue
		}
		d.producer.Epoch, d.sequence = sent.Batch.ProducerEpoch(), record.AddSequence(sent.Batch.LastSequence(), 1)
		if d.own.OK {
			mine, their = compare.AppendContent(mine[:0], &d.own.View), compare.AppendContent(their[:0], &sent.View)
		}
		if !d.own.OK || !bytes.Equal(mine, their) || d.own.Timestamp != sent.Timestamp && sent.Batch.TimestampType() != record.LogAppendTime {
			unmatched = true
			continue
		}
		d.place(d.own.Offset, sent.Offset)
		if err := d.next(ctx); err != nil {
			return err
		}
	}
	if d.seen, d.holes = sent.To, missing > 0; unmatched || d.holes {
		d.warn("retention or compaction has removed records of an earlier attempt; the source may get some twice")
	}
	return err
}

var errOvertaken = errors.New("the source has another batch with that sequence number; comparing again")

// send produces the next batch. Its sequence number follows from the records of earlier attempts.
// If the source has removed some of them, the expected number is unknown, so send starts a new
// producer epoch, which begins at 0.
func (d *sender) send(ctx context.Context, b *record.Builder) (kafka.Offset, error) {
	for d.holes && d.producer.Epoch < math.MaxInt16 {
		d.producer.Epoch, d.sequence = d.producer.Epoch+1, 0
		base, err := d.produce(ctx, b)
		if d.holes = errors.Is(err, errOvertaken) || err == nil && base < d.seen; !d.holes {
			return base, err
		}
	}
	return d.produce(ctx, b)
}

func (d *sender) produce(ctx context.Context, b *record.Builder) (base kafka.Offset, err error) {
	there := d.sent.Side
	b.ProducerEpoch, b.BaseSequence = d.producer.Epoch, d.sequence
	batch, err := b.AppendTo(nil, there.Cluster.Codecs)
	if err != nil {
		return 0, err
	}
	there.Spend(ctx, len(batch))
	n, denied, overtaken := d.own.Name, 0, false
	err = there.AtLeader(ctx, n, func(ctx context.Context, leader kafka.BrokerID, id kafka.TopicID) error {
		if t := there.Cluster.Store.Image().LinkedTopic(d.topic); t == nil || t.State != metadata.LinkReturning {
			return finding.Refusal("the return was cancelled, or another call has completed it")
		}
		req := kmsg.NewPtrProduceRequest()
		req.Acks, req.TimeoutMillis = -1, 20000
		req.UnknownTags.Set(dedup.VerbatimTag, nil)
		req.Topics = []kmsg.ProduceRequestTopic{{Topic: n.Topic, TopicID: id, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: n.Index, Records: batch}}}}
		response, err := there.Call(ctx, leader, req)
		if err != nil {
			return err
		}
		resp := response.(*kmsg.ProduceResponse)
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			return rangeread.ErrNoAnswer
		}
		p := resp.Topics[0].Partitions[0]
		base, err = kafka.Offset(p.BaseOffset), kerr.ErrorForCode(p.ErrorCode)
		if overtaken = errors.Is(err, kerr.OutOfOrderSequenceNumber) || errors.Is(err, kerr.DuplicateSequenceNumber) ||
			errors.Is(err, kerr.InvalidProducerEpoch); overtaken {
			return nil
		}
		if errors.Is(err, kerr.MessageTooLarge) {
			return finding.Refusal("a batch of %d bytes is too large; raise %s of the topic there", len(batch), sizeKey)
		}
		if errors.Is(err, kerr.InvalidTimestamp) || errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.RecordListTooLarge) {
			return finding.Refusal("the topic's settings there refuse a record (%v); `chronik link back --dry-run` checks them", err)
		}
		if !errors.Is(err, kerr.TopicAuthorizationFailed) {
			return err
		}
		if denied++; denied < 10 {
			return errors.New("the source's broker still enforces the ACLs that block writes")
		}
		return finding.Refusal("%s", mayNotWrite)
	})
	if err == nil && overtaken {
		err = fmt.Errorf("%s: %w", n, errOvertaken)
	}
	return base, err
}
