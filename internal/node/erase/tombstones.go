package erase

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/storage/store"
)

// A tombstone must not delete a value that nobody has previewed. Suppose that the search ended at
// offset 100, and the log now ends at 103. The leader reads 100 to 102, finds that none has the
// key, and appends on the condition that the log still ends at 103, which the store checks under
// its append lock. If a producer was quicker, the leader reads that record too, and tries again.

// tombstones asks a leader to delete keys, unless they have a record from an offset on.
type tombstones struct {
	Partition    kafka.TopicPartition `json:"partition"`
	Topic        string               `json:"topic"`
	From         kafka.Offset         `json:"from"`
	All          []tombstone          `json:"all"`
	ValidateOnly bool                 `json:"validate_only"`
}

type tombstone struct {
	Key    []byte `json:"key"`
	Schema []byte `json:"schema,omitempty"` // the header that names the key's schema

	after kafka.Offset // the key's latest record
}

// written answers tombstones, once all that it rests on is committed.
type written struct {
	Written    int `json:"written"`    // also by an earlier attempt, or by a producer
	Superseded int `json:"superseded"` // keys that have a newer value
}

var tombstonesRPC = peer.RPC[*tombstones, *written]{
	Method: peer.WriteTombstones, Malformed: kafka.ErrInvalidRequest,
	Request: peer.JSON[tombstones](), Response: peer.JSON[written](),
}

const (
	retryPause = 100 * time.Millisecond
	readBytes  = 1 << 20
	// produceVersion is a version of Produce that allows all codecs.
	produceVersion = 12
)

// errChanged is returned for a key whose latest record depends on how a transaction ends.
var errChanged = kafka.ErrInvalidUpdateVersion.With("a transaction has written to one of the keys since the search")

func (s *Service) writeAll(ctx context.Context, all []tombstones, validateOnly bool) (sum written, _ error) {
	for _, r := range all {
		r.ValidateOnly = validateOnly
		w, err := s.write(ctx, &r)
		if err != nil {
			code := kafka.ErrBrokerNotAvailable
			errors.As(err, &code)
			text := fmt.Sprintf("no record was erased, because %s/%d takes no tombstone: %v",
				r.Topic, r.Partition.Partition, err)
			if !validateOnly {
				text += "; other keys may have got theirs, so run the erasure again"
			}
			return sum, code.With("%s", text)
		}
		sum.Written += w.Written
		sum.Superseded += w.Superseded
	}
	return sum, nil
}

// write sends a request to the partition's leader, and repeats it during an election.
func (s *Service) write(ctx context.Context, r *tombstones) (*written, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	for {
		w, err := s.askLeader(ctx, r)
		if code, known := errors.AsType[*kafka.Error](err); err == nil || known && !passes(code) {
			return w, err
		}
		if clock.Sleep(ctx, s.o.Clock, retryPause); ctx.Err() != nil {
			return nil, err
		}
	}
}

// passes reports whether an error may end with an election, or when a follower has caught up.
func passes(err *kafka.Error) bool {
	switch err.Code {
	case kafka.ErrNotLeaderOrFollower.Code, kafka.ErrLeaderNotAvailable.Code, kafka.ErrFencedLeaderEpoch.Code,
		kafka.ErrNotEnoughReplicas.Code, kafka.ErrNotEnoughReplicasAfterAppend.Code, kafka.ErrOffsetNotAvailable.Code,
		kafka.ErrRequestTimedOut.Code, kafka.ErrUnknownTopicOrPartition.Code:
		return true
	}
	return false
}

func (s *Service) askLeader(ctx context.Context, r *tombstones) (*written, error) {
	switch p := s.o.Metadata.Image().Partition(r.Partition); {
	case p == nil:
		return nil, kafka.ErrUnknownTopicID.With("the topic was deleted")
	case p.Leader == s.o.Node:
		return s.writeHere(ctx, r)
	case p.Leader == kafka.NoLeader, s.o.Peers == nil:
		return nil, kafka.ErrLeaderNotAvailable.With("it has no leader")
	default:
		return tombstonesRPC.Call(ctx, s.o.Peers, p.Leader, r)
	}
}

// leader is the part of a *[replica.Partition] that a writer uses.
type leader interface {
	Snapshot(kafka.LeaderEpoch) (replica.Snapshot, error)
	Fetch(replica.FetchRequest) (replica.FetchResult, error)
	Append(replica.AppendRequest) (replica.Appended, error)
	Wait(ctx context.Context, acks replica.Acks, a replica.Appended, deadline time.Time) error
}

// writer appends the tombstones of one request, within one leader epoch.
type writer struct {
	written
	log    leader
	codecs *record.Codecs
	now    time.Time
	epoch  kafka.LeaderEpoch
	end    kafka.Offset    // the log has been read up to here
	left   map[string]bool // the keys without a newer record
}

func (s *Service) writeHere(ctx context.Context, r *tombstones) (*written, error) {
	p, err := s.o.Replicas.Partition(r.Partition)
	if err != nil {
		return nil, err
	}
	w := &writer{log: p, codecs: s.o.Codecs, now: wall.Now(s.o.Clock)}
	ctx, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	return &w.written, w.run(ctx, r)
}

func (w *writer) run(ctx context.Context, r *tombstones) error {
	s, err := w.log.Snapshot(kafka.NoLeaderEpoch)
	if err != nil {
		return err
	}
	w.epoch = s.LeaderEpoch
	w.end = r.From
	w.left = map[string]bool{}
	for _, t := range r.All {
		w.left[string(t.Key)] = true
	}
	for _, t := range r.All {
		for w.left[string(t.Key)] {
			err := w.append(t, r.ValidateOnly)
			if errors.Is(err, store.ErrEndMoved) {
				err = w.catchUp(ctx)
			}
			if err != nil {
				return err
			}
		}
	}
	if r.ValidateOnly {
		return nil
	}
	// This also waits for newer values: an election could otherwise drop the reason to skip a key.
	return w.log.Wait(ctx, replica.AcksAll, replica.Appended{EndOffset: w.end, LeaderEpoch: w.epoch}, time.Time{})
}

func (w *writer) append(t tombstone, validateOnly bool) error {
	var headers []record.Header
	if t.Schema != nil {
		headers = append(headers, record.Header{Key: serde.Key.Header(), Value: t.Schema})
	}
	b := record.NewBuilder()
	b.Add(w.now.UnixMilli(), t.Key, nil, headers...)
	at, err := w.log.Append(replica.AppendRequest{
		Batches: b.Build(), Acks: replica.AcksAll, Origin: record.FromClient, Version: produceVersion,
		LeaderEpoch: w.epoch, IfEnd: &w.end, ValidateOnly: validateOnly,
	})
	if err != nil {
		return err
	}
	w.end = max(w.end, at.EndOffset)
	w.Written++
	delete(w.left, string(t.Key))
	return nil
}

// catchUp reads to the log's end, and gives up the keys that it finds.
func (w *writer) catchUp(ctx context.Context) error {
	var batches []byte
	for ctx.Err() == nil {
		res, err := w.log.Fetch(replica.FetchRequest{
			From: w.end, MaxBytes: readBytes, MinOneBatch: true, Isolation: replica.ReadToEnd,
			LeaderEpoch: w.epoch, LastFetchedEpoch: kafka.NoLeaderEpoch,
		})
		if err != nil {
			return err
		}
		batches, err = res.Records.AppendTo(batches[:0])
		res.Records.Release()
		if err == nil {
			err = w.read(ctx, batches)
		}
		if err != nil || res.Next >= res.LogEnd {
			w.end = res.Next
			return err
		}
		if res.Next <= w.end {
			return kafka.ErrOffsetNotAvailable.With("cannot read from offset %d on", w.end)
		}
		w.end = res.Next
	}
	return ctx.Err()
}

func (w *writer) read(ctx context.Context, batches []byte) error {
	var buffer record.Buffer
	defer buffer.Release()
	for b, err := range record.Batches(batches) {
		if err != nil {
			return err
		}
		if b.Control() {
			continue
		}
		data, err := w.codecs.Borrow(ctx, &buffer, b, 0)
		if err != nil {
			return err
		}
		var changed error
		err = b.Views(data, func(v *record.View) bool {
			switch {
			case v.Offset < w.end || v.Key == nil || !w.left[string(v.Key)]:
				return true
			case b.Transactional():
				changed = errChanged
			case v.Value == nil:
				w.Written++
			default:
				w.Superseded++
			}
			delete(w.left, string(v.Key))
			return changed == nil
		})
		if err = errors.Join(changed, err); err != nil {
			return err
		}
	}
	return nil
}
