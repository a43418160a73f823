package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// These constants limit a damaged replica's requests to other replicas. Any replica may be asked,
// even a damaged one: its damage is probably elsewhere.

const (
	// mendBytesMax is the size of the largest range that is mended.
	mendBytesMax = 8 << 20
	// mendRangesMax is the maximum number of ranges that are mended in one attempt. With more
	// ranges, a truncation is faster.
	mendRangesMax = 1024
	// intactBytes is the number of bytes that a leader verifies for one request.
	intactBytes = 16 << 20
)

// mend replaces damaged ranges with the bytes of other replicas, as far as possible. It reports
// whether it has replaced any.
func (p *Partition) mend(ctx context.Context, others []kafka.BrokerID) bool {
	ranges := 0
	for _, d := range p.disk.Damaged() {
		if !d.Mendable || d.Length > mendBytesMax || ranges == mendRangesMax {
			continue
		}
		for i := 0; i < len(others); i++ {
			id := others[i]
			batches, err := p.ask(ctx, id, &compareRequest{action: askRecords, id: p.id, from: d.First, to: d.End})
			// Stop asking a broker that does not answer: there may be thousands of ranges.
			if refusal := (*kafka.Error)(nil); err != nil && !errors.As(err, &refusal) {
				others = slices.Delete(slices.Clone(others), i, i+1)
				i--
			}
			if err == nil {
				err = p.disk.Mend(d, batches)
			}
			if err == nil {
				ranges++
				break
			}
			p.node.log.Debug("cannot mend a damaged range", "topic", p.topic,
				"partition", p.id.Partition, "firstOffset", int64(d.First), "replica", id, "error", err)
		}
	}
	if ranges > 0 {
		p.node.log.Info("mended damaged ranges from other replicas", "topic", p.topic, "partition", p.id.Partition, "ranges", ranges)
	}
	return ranges > 0
}

// checkLeaderHas guards a truncation to offset from. It returns an error unless the leader has
// verified its own copy of the intact records that the truncation would remove. A leader of an
// older release does not support the request, and is trusted.
func (p *Partition) checkLeaderHas(ctx context.Context, leader kafka.BrokerID, from kafka.Offset, damage []log.Damage) error {
	for _, d := range append(slices.Clone(damage), log.Damage{First: p.disk.DurableEnd()}) {
		switch err := p.askIntact(ctx, leader, from, d.First); {
		case errors.Is(err, kafka.ErrUnsupportedVersion), err != nil && strings.Contains(err.Error(), errCompareMessage.Error()):
			return nil
		case err != nil:
			return fmt.Errorf("a truncation would remove intact records that leader %d may not have: %w", leader, err)
		}
		from = max(from, d.End)
	}
	return nil
}

// askIntact asks the leader to verify the records in [from, to).
func (p *Partition) askIntact(ctx context.Context, leader kafka.BrokerID, from, to kafka.Offset) error {
	for from < to {
		began := p.node.clock.Now()
		b, err := p.ask(ctx, leader, &compareRequest{action: askIntact, id: p.id, from: from, to: to})
		if err != nil {
			return err
		}
		if len(b) != 8 || kafka.Offset(binary.LittleEndian.Uint64(b)) <= from {
			return fmt.Errorf("invalid response %x for offset %d", b, from)
		}
		if from = kafka.Offset(binary.LittleEndian.Uint64(b)); from < to { // leave half of the disk's time to producers
			if !clock.Sleep(ctx, p.node.clock, p.node.clock.Now().Sub(began)) {
				return ctx.Err()
			}
		}
	}
	return nil
}

func (p *Partition) ask(ctx context.Context, id kafka.BrokerID, q *compareRequest) ([]byte, error) {
	if p.node.peers == nil {
		return nil, kafka.ErrUnsupportedVersion.With("this node has no connections to other nodes")
	}
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	return compareRPC.Call(ctx, p.node.peers, id, q)
}

// answerRecords returns the batches in [from, to). The requesting replica verifies the batches.
func (p *Partition) answerRecords(from, to kafka.Offset) (batches []byte, err error) {
	l, err := p.disk.Log()
	for err == nil && from < to && len(batches) < mendBytesMax {
		var next kafka.Offset
		if batches, next, err = l.ReadCopy(batches, from, mendBytesMax-len(batches), to, len(batches) == 0); next <= from {
			break
		}
		from = next
	}
	p.ScrubIfCorrupt(err)
	return batches, err
}

// answerIntact verifies the first records in [from, to), and returns the offset after them. Offsets
// outside the log need no verification.
func (p *Partition) answerIntact(from, to kafka.Offset) ([]byte, error) {
	l, err := p.disk.Log()
	if err != nil {
		return nil, err
	}
	for _, d := range p.disk.Damaged() {
		if d.First < to && from < d.End {
			return nil, kafka.ErrCorruptMessage.With("offsets %d to %d are damaged on broker %d", d.First, d.End-1, p.node.broker)
		}
	}
	next := to
	if from = max(from, p.disk.LogStart()); from < min(to, p.disk.LogEnd()) {
		s, err := p.disk.Read(from, intactBytes, to, true)
		if s.Release(); err == nil && s.Length > 0 {
			next, err = s.Next, l.VerifyRange(from, s.Next)
		}
		if errors.Is(err, kafka.ErrCorruptMessage) { // this damage is not known yet
			p.node.background.add(p, jobScrub)
		}
		if err != nil {
			return nil, err
		}
	}
	return binary.LittleEndian.AppendUint64(nil, uint64(next)), nil
}
