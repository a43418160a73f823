package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// candidate is a partition that is being compared with the source. It joins a session unless err or
// report is set.
type candidate struct {
	*fetchState
	leader kafka.BrokerID
	err    error
	report *metadata.LinkReport
}

func (c *candidate) open() bool { return c.err == nil && c.report == nil }

// prepare compares partitions with the source, and gives those that can continue to sessions.
func (f *Fetcher) prepare(ctx context.Context, src *source.Client, due []*partition) error {
	var topics []string
	for _, p := range due {
		topics = append(topics, p.name.Topic)
	}
	slices.Sort(topics)
	catalog, err := src.Catalog(ctx, slices.Compact(topics))
	all := make([]*candidate, len(due))
	for i, p := range due {
		all[i] = &candidate{fetchState: &fetchState{partition: p, end: p.LogEnd(), lastEpoch: p.LastEpoch()}, err: err}
		if err == nil {
			all[i].locate(catalog.Topics[p.name.Topic])
		}
	}
	compareEpochs(ctx, src, all)
	f.compareBounds(ctx, src, all)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range all {
		switch p := c.partition; {
		case c.err != nil:
			f.failLocked(p, c.err)
		case c.report != nil:
			f.reportLocked(p, c.report)
		default:
			p.outside, p.sourceEnd = false, kafka.NoOffset
			p.synced = target.Later(p.synced, target.Later(p.topic.Created, p.acceptedAt()))
			if c.last != nil && c.last.MaxTimestamp() > 0 { // missing records were written after the last batch
				p.lastTimestamp = c.last.MaxTimestamp()
				if written := time.UnixMilli(p.lastTimestamp); written.Before(f.now()) {
					p.synced = target.Later(p.synced, written)
				}
			}
			f.sessionLocked(ctx, src, c.leader).addLocked(c.fetchState)
		}
	}
	return err
}

// acceptedAt returns when an operator accepted StopCompacted; zero if none has.
func (p *partition) acceptedAt() time.Time {
	if p.state.AcceptedTo == 0 {
		return time.Time{}
	}
	return p.state.Since
}

// locate finds the partition's leader at the source, and reads the last batch here.
func (c *candidate) locate(there *source.Topic) {
	switch {
	case there == nil || errors.Is(there.Err, kerr.UnknownTopicOrPartition):
		c.err = errors.New("the source has no topic of that name; keep this copy with `chronik link cutover TOPIC --force`, " +
			"or exclude it from the link and delete it")
	case there.Err != nil:
		c.err = fmt.Errorf("the source does not describe the topic: %w", there.Err)
	case target.Recreated(c.topic, there):
		c.report = stopReport(metadata.StopRecreated, 0, c.end, "the source has another topic of that name, with the ID %s instead of %s; "+
			"replace this copy with `chronik link resume %s --recopy`", there.ID, c.topic.SourceID, c.name.Topic)
	case int(c.name.Index) >= len(there.Partitions):
		c.err = fmt.Errorf("the topic has only %d partitions at the source", len(there.Partitions))
	case there.Partitions[c.name.Index].Leader < 0:
		c.err = errors.New("the partition has no leader at the source")
	case there.Partitions[c.name.Index].LeaderEpoch >= c.epoch:
		c.report = &metadata.LinkReport{SourceEpoch: &there.Partitions[c.name.Index].LeaderEpoch}
	default:
		at := there.Partitions[c.name.Index]
		c.sourceID, c.leader, c.sourceEpoch = there.ID, at.Leader, at.LeaderEpoch
		c.last, c.err = c.lastHeader()
	}
}

// lastHeader returns the header of the batch that ends the log; nil if there is none.
func (c *candidate) lastHeader() (record.Batch, error) {
	if c.end <= max(c.LocalStart(), c.state.Start) {
		return nil, nil
	}
	l, err := c.Log()
	if err != nil {
		return nil, err
	}
	batch, _, err := l.ReadCopy(nil, c.end-1, 1, c.end, true)
	if err != nil || len(batch) < record.HeaderSize {
		c.ScrubIfCorrupt(err)
		return nil, err
	}
	return slices.Clone(batch[:record.HeaderSize]), nil
}

// compareEpochs asks the source where the epochs of the logs' last records end (KIP-320). Fetches
// name the same current epoch, so that they fail after the next election at the source.
func compareEpochs(ctx context.Context, src *source.Client, all []*candidate) {
	req, at, asked := kmsg.NewPtrOffsetForLeaderEpochRequest(), map[string]int{}, map[source.Name]*candidate{}
	req.ReplicaID = -1
	for _, c := range all {
		if !c.open() || c.sourceEpoch < 0 || c.lastEpoch < 0 || c.lastEpoch == c.sourceEpoch || c.end <= c.state.Start {
			continue
		}
		if _, ok := at[c.name.Topic]; !ok {
			at[c.name.Topic], req.Topics = len(req.Topics), append(req.Topics, kmsg.OffsetForLeaderEpochRequestTopic{Topic: c.name.Topic})
		}
		p, t := kmsg.NewOffsetForLeaderEpochRequestTopicPartition(), &req.Topics[at[c.name.Topic]]
		p.Partition, p.CurrentLeaderEpoch, p.LeaderEpoch = c.name.Index, int32(c.sourceEpoch), int32(c.lastEpoch)
		t.Partitions, asked[c.name] = append(t.Partitions, p), c
	}
	if len(asked) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, source.RequestMax)
	defer cancel()
	resp, err := req.RequestWith(ctx, src.Client)
	if resp != nil {
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if c := asked[source.Name{Topic: t.Topic, Index: p.Partition}]; c != nil {
					delete(asked, c.name)
					c.compareEpoch(p)
				}
			}
		}
	}
	for _, c := range asked {
		c.err = fmt.Errorf("compare leader epochs with the source: %w", cmp.Or(err, errors.New("no answer")))
	}
}

func (c *candidate) compareEpoch(p kmsg.OffsetForLeaderEpochResponseTopicPartition) {
	switch err := kerr.ErrorForCode(p.ErrorCode); {
	case err == nil && c.endsInOwnEpoch(): // the leader has confirmed its epoch
		c.report = c.differs(c.end-1, "its leader epoch is lower")
		return
	case errors.Is(err, kerr.ClusterAuthorizationFailed), err == nil && (p.LeaderEpoch < 0 || p.EndOffset < 0):
		return // before Kafka 2.3, or the source does not know; the last batch decides
	case err != nil:
		c.err = fmt.Errorf("compare leader epochs with the source: %w", err)
		return
	}
	common := kafka.Offset(p.EndOffset)
	if epoch := kafka.LeaderEpoch(p.LeaderEpoch); epoch < c.lastEpoch {
		l, err := c.Log()
		if c.err = err; err != nil {
			return
		}
		if own := l.EndOffsetForEpoch(epoch); own.Offset >= 0 {
			common = min(common, own.Offset)
		}
	}
	if common < c.end {
		c.report = c.truncated(common, c.end)
	}
}

// compareBounds finds out why the source has answered OFFSET_OUT_OF_RANGE.
func (f *Fetcher) compareBounds(ctx context.Context, src *source.Client, all []*candidate) {
	var names []source.Name
	outside := slices.DeleteFunc(slices.Clone(all), func(c *candidate) bool { return !c.open() || !c.outside }) // no session sets outside now
	for _, c := range outside {
		names = append(names, c.name)
	}
	starts, startErr := src.Offsets(ctx, source.Earliest, names)
	ends, endErr := src.Offsets(ctx, source.Latest, names)
	for _, c := range outside {
		start, hasStart := starts[c.name]
		end, hasEnd := ends[c.name]
		switch next := max(c.end, c.state.Start); {
		case !hasStart || !hasEnd:
			c.err = cmp.Or(startErr, endErr)
		case start > next:
			c.report = c.lost(next, start)
		case end < c.state.Start:
			c.report = c.differs(end, "it ends there, before the copy begins")
		case end < next:
			c.report = c.truncated(end, next)
		case start == next: // the source has deleted the batch to compare with
			c.last = nil
		}
	}
}
