package tier

import (
	"context"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// A topic that will stay restorable after its deletion must first stop changing, at a point between
// transactions. If partition 0 were uploaded while partition 1 still accepted records, a
// transaction in both would be restored in part. But if both simply refused all records, a
// transaction that has written to one and still needs the other would stay open, and nothing after
// its first record could be uploaded.
//
// So the leaders are called in rounds. In each round they accept records only from producers that
// had an open transaction in any partition in the previous round. A producer that is once seen
// between two transactions thus cannot begin another. When none is left, the leaders upload their
// logs.

type closeRequest struct {
	Topic     kafka.TopicID      `json:"topic"`
	Partition int32              `json:"partition"`
	Attempt   uint64             `json:"attempt"`
	Millis    int64              `json:"ms"`
	Allowed   []kafka.ProducerID `json:"allowed,omitempty"`
	Upload    bool               `json:"upload,omitempty"`
}

type closeResponse struct {
	Open []kafka.ProducerID `json:"open,omitempty"` // that have an open transaction
}

var closeRPC = peer.RPC[*closeRequest, *closeResponse]{Method: peer.CloseTier, Request: peer.JSON[closeRequest](), Response: peer.JSON[closeResponse]()}

// Close prepares the deletion of a topic that is to stay restorable: its leaders upload all
// acknowledged records, and refuse new ones for d. attempt is a random number that identifies this
// deletion.
func (m *Manager) Close(ctx context.Context, topic *metadata.Topic, attempt uint64, d time.Duration) error {
	r := closeRequest{Attempt: attempt, Millis: d.Milliseconds()}
	for {
		got, err := m.closeRound(ctx, topic, r)
		still := len(r.Allowed)+len(got.Open) == 0
		if err == nil && still && r.Upload {
			return nil
		}
		if err == nil && !still && slices.Equal(got.Open, r.Allowed) && !clock.Sleep(ctx, m.o.Clock, flushPoll) || ctx.Err() != nil && r.Allowed != nil {
			err = kafka.ErrRequestTimedOut.With("producer %d has an open transaction in it; see `chronik txn list`", r.Allowed[0])
		}
		if err != nil {
			return err
		}
		r.Allowed, r.Upload = got.Open, still
	}
}

// Reopen undoes the Close with the same attempt number.
func (m *Manager) Reopen(ctx context.Context, topic *metadata.Topic, attempt uint64) error {
	_, err := m.closeRound(ctx, topic, closeRequest{Attempt: attempt})
	return err
}

// closeRound sends a request to the leaders of all partitions, and sums up their responses.
func (m *Manager) closeRound(ctx context.Context, topic *metadata.Topic, all closeRequest) (sum closeResponse, err error) {
	var mu sync.Mutex
	err = eachLeader(topic, func(id kafka.TopicPartition) error {
		return m.atLeader(ctx, id, func(leader kafka.BrokerID) (err error) {
			r, got := all, &closeResponse{}
			if r.Topic, r.Partition = id.Topic, id.Partition; leader == m.o.Broker {
				got, err = m.answerClose(ctx, peer.Identity{}, &r)
			} else {
				got, err = closeRPC.Call(ctx, m.o.Peers, leader, &r)
			}
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				sum.Open = append(sum.Open, got.Open...)
			}
			return err
		})
	})
	slices.Sort(sum.Open)
	sum.Open = slices.Compact(sum.Open)
	return sum, err
}

func (m *Manager) answerClose(ctx context.Context, _ peer.Identity, r *closeRequest) (*closeResponse, error) {
	id := kafka.TopicPartition{Topic: r.Topic, Partition: r.Partition}
	p, _ := m.led(id)
	if p == nil {
		return nil, kafka.ErrNotLeaderOrFollower.With("broker %d does not lead %s", m.o.Broker, id)
	}
	p.CloseFor(r.Attempt, time.Duration(r.Millis)*time.Millisecond, r.Allowed)
	for r.Upload && p.Appending() {
		if !clock.Sleep(ctx, m.o.Clock, time.Millisecond) {
			return nil, kafka.ErrRequestTimedOut.With("an append to %s-%d has not finished in time", p.Topic(), id.Partition)
		}
	}
	l, err := p.Log()
	if err != nil {
		return nil, err
	}
	got := &closeResponse{}
	for _, producer := range l.ProducerStates() {
		if producer.TransactionStart != kafka.NoOffset {
			got.Open = append(got.Open, producer.ID)
		}
	}
	if !r.Upload || got.Open != nil {
		return got, nil
	}
	if _, err = m.Flush(ctx, id); err != nil {
		return nil, err
	}
	// Records that were deleted a moment ago must not come back with the topic.
	for p.Config().Copied && m.o.Metadata.Image().TierOf(id).Start < p.LocalStart() {
		if status := m.hurry(id); !clock.Sleep(ctx, m.o.Clock, flushPoll) {
			return nil, kafka.ErrRequestTimedOut.With("%s-%d: the deletion of its oldest records is not recorded for the backup yet; %s", p.Topic(), id.Partition, status.reason())
		}
	}
	return got, nil
}
