package schemas

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/coordinator"
)

// This file has the leader's access to the partition of _schemas. The leader's machine appends to
// it, and the views of all nodes read it.

func (s *Service) openLog(ctx context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) (coordinator.Log, error) {
	if err := s.opts.Replicas.WaitApplied(ctx, s.opts.Store.Image().Offset()); err != nil {
		return nil, err
	}
	p, err := s.opts.Replicas.Partition(id)
	if err != nil {
		return nil, err
	}
	return &exclusiveLog{Log: coordinator.OnReplica(p, epoch, s.opts.Replicas.LeaseValid), end: kafka.NoOffset}, nil
}

// exclusiveLog fails once the log has records that the machine has not seen, so that the shard
// loads again. Another registry can write to the topic until the built-in one takes it over, and
// that takeover does not change the leader epoch.
type exclusiveLog struct {
	coordinator.Log
	end kafka.Offset // NoOffset before the first call of Offsets
}

var errOtherWriter = errors.New("another schema registry has written to _schemas; reloading the topic")

func (l *exclusiveLog) Offsets() (coordinator.Offsets, error) {
	offsets, err := l.Log.Offsets()
	if err != nil {
		return offsets, err
	}
	if l.end != kafka.NoOffset && l.end != offsets.End {
		return offsets, errOtherWriter
	}
	l.end = offsets.End
	return offsets, nil
}

func (l *exclusiveLog) Append(batches []byte) (kafka.Offset, error) {
	want := l.end
	for b, err := range record.Batches(batches) {
		if err != nil {
			return l.end, err
		}
		want += kafka.Offset(b.Count())
	}
	end, err := l.Log.Append(batches)
	if err != nil {
		return end, err
	}
	if end != want {
		return end, errOtherWriter
	}
	l.end = end
	return end, nil
}

// readRequest asks the leader for committed records.
type readRequest struct {
	Topic kafka.TopicID     `json:"topic"`
	From  kafka.Offset      `json:"from"`  // NoOffset asks only for the end
	Epoch kafka.LeaderEpoch `json:"epoch"` // the leader epoch of the last batch before From
	Wait  bool              `json:"wait"`  // wait up to pollWait for new records
}

// page is a part of the committed log.
type page struct {
	End     kafka.Offset // the end of all records that were committed before the request
	Next    kafka.Offset // the offset after Batches
	Batches []byte
}

const (
	pageBytes = 1 << 20
	// pollWait is how long the leader waits for new records before it responds without any.
	pollWait = 10 * time.Second
)

func readRPC() peer.RPC[*readRequest, *page] {
	return peer.RPC[*readRequest, *page]{
		Method: peer.ReadSchemas, Request: peer.JSON[readRequest](), Response: peer.Binary(encodePage, decodePage),
	}
}

// read returns a page from the leader. OFFSET_OUT_OF_RANGE means that the leader's log does not
// continue the records that the caller has read.
func (s *Service) read(ctx context.Context, at place, r *readRequest) (*page, error) {
	switch {
	case at.leader == s.opts.NodeID:
		return s.readLog(ctx, r)
	case at.leader == kafka.NoLeader || s.opts.Peers == nil:
		return nil, errNoLeader
	}
	return readRPC().Call(ctx, s.opts.Peers, at.leader, r)
}

var errNoLeader = errors.New("the topic _schemas has no leader")

func (s *Service) readLog(ctx context.Context, r *readRequest) (*page, error) {
	p, err := s.opts.Replicas.Partition(kafka.TopicPartition{Topic: r.Topic})
	if err != nil {
		return nil, err
	}
	// This fails while the high watermark of a new leader may be below that of the previous one.
	latest, err := p.OffsetForTimestamp(ctx, replica.TimestampLatest, replica.ReadUncommitted, kafka.NoLeaderEpoch)
	if err != nil || r.From == kafka.NoOffset {
		return &page{End: latest.Offset}, err
	}
	wake := make(chan struct{}, 1)
	p.Watch(wake)
	defer p.Unwatch(wake)
	timer := s.opts.Clock.NewTimer(pollWait)
	defer timer.Stop()
	for {
		got, err := fetch(p, r)
		if err != nil || got.Next > r.From || !r.Wait {
			return got, err
		}
		select {
		case <-wake:
		case <-timer.C():
			return got, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func fetch(p *replica.Partition, r *readRequest) (*page, error) {
	from := r.From
	if from == 0 {
		from = p.LogStart()
	}
	got, err := p.Fetch(replica.FetchRequest{
		From: from, MaxBytes: pageBytes, MinOneBatch: true, Isolation: replica.ReadUncommitted,
		LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: r.Epoch,
	})
	if err != nil {
		return nil, err
	}
	defer got.Records.Release()
	if got.Diverging != nil {
		return nil, kafka.ErrOffsetOutOfRange.With("the log was truncated to offset %d", got.Diverging.Offset)
	}
	batches, err := got.Records.AppendTo(nil)
	return &page{End: got.HighWatermark, Next: got.Next, Batches: batches}, err
}

func encodePage(p *page) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 16+len(p.Batches)), uint64(p.End))
	return append(binary.BigEndian.AppendUint64(b, uint64(p.Next)), p.Batches...)
}

func decodePage(b []byte) (*page, error) {
	if len(b) < 16 {
		return nil, errors.New("the response from the leader of _schemas is truncated: it lacks the 16-byte header")
	}
	return &page{kafka.Offset(binary.BigEndian.Uint64(b)), kafka.Offset(binary.BigEndian.Uint64(b[8:])), b[16:]}, nil
}
