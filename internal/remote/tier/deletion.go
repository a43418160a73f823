package tier

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
)

type closeRequest struct {
	Topic     kafka.TopicID      `json:"topic"`
	Partition int32              `json:"partition"`
	Attempt   uint64             `json:"attempt"`
	Millis    int64              `json:"ms"`
	Allowed   []kafka.ProducerID `json:"allowed,omitempty"`
	Upload    bool               `json:"upload,omitempty"`
}

type closeResponse struct {
	Open []kafka.ProducerID `json:"open,omitempty"` // the producers that have an open transaction
}

var closeRPC = peer.RPC[*closeRequest, *closeResponse]{Method: peer.CloseTier, Request: peer.JSON[closeRequest](), Response: peer.JSON[closeResponse]()}

// Closing is one round of the deletion of a topic that is to stay restorable; see package undo.
type Closing struct {
	Attempt uint64             // a random number that identifies the deletion
	For     time.Duration      // how long records are refused; 0 accepts them again
	Allowed []kafka.ProducerID // the producers that may still complete their transactions
	Upload  bool               // leaders without an open transaction upload all their records
}

// Close makes the leaders of a topic refuse records, and returns the producers that have an open
// transaction there.
func (m *Manager) Close(ctx context.Context, topic *metadata.Topic, c Closing) ([]kafka.ProducerID, error) {
	got, err := m.closeRound(ctx, topic, closeRequest{Attempt: c.Attempt, Millis: c.For.Milliseconds(), Allowed: c.Allowed, Upload: c.Upload})
	return got.Open, err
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

const (
	// dropRetry is the time between two listings of a deleted topic's objects. A failed listing is
	// retried sooner.
	dropRetry = 10 * time.Minute
	// dropSettle is the time after which no upload of a deleted topic can be in progress any more.
	dropSettle = time.Hour
)

// dropping is the controller's progress in removing the objects of one deleted topic.
type dropping struct {
	next time.Time // the time of the next listing
	// img is a metadata image that waits for a backup. Once a backup includes it, the objects that
	// no fork of the topic uses in that image are deleted. It is nil until the next listing is due.
	img   *metadata.Image
	forks int // the number of forks that shared the topic's objects at the last listing
	// backlog is set from when the objects may be deleted until they are.
	backlog coverage.Backlog
}

// dropTopics removes the objects of deleted topics while this node is the controller. The metadata
// list these topics until nothing is left. Once a day it also removes the parts of interrupted
// uploads, which do not show in listings but take up space.
func (m *Manager) dropTopics(ctx context.Context) {
	t := m.o.Clock.NewTicker(m.o.Config.Load().RemoteTaskInterval)
	defer t.Stop()
	known := map[kafka.TopicID]*dropping{}
	sweepAt := m.now().Add(sweepSpread)
	for {
		select {
		case <-t.C():
		case <-ctx.Done():
			return
		}
		if m.o.Metadata.Controller() != m.o.Broker {
			clear(known)
			m.noteDropping(nil)
			continue
		}
		img := m.o.Metadata.Image()
		if img.Follows() != "" { // the followed cluster removes the objects
			continue
		}
		if now := m.now(); !now.Before(sweepAt) && m.fenced() == nil {
			sweepAt = now.Add(sweepInterval)
			if _, err := m.o.Bucket.Sweep(ctx, img.BucketDirectory()+"/", m.abandoned()); err != nil && ctx.Err() == nil {
				m.log.Warn("cannot remove the parts of interrupted uploads; the next attempt is tomorrow", "error", err)
			}
		}
		maps.DeleteFunc(known, func(id kafka.TopicID, _ *dropping) bool { return !img.HasDroppedTier(id) })
		for d := range img.DroppedTiers() {
			if known[d.Topic] == nil {
				known[d.Topic] = &dropping{}
			}
			m.dropNext(ctx, img, d, known[d.Topic])
		}
		m.noteDropping(known)
	}
}

// noteDropping stores which deleted topic has waited longest for the removal of its objects.
func (m *Manager) noteDropping(known map[kafka.TopicID]*dropping) {
	var oldest coverage.Backlog
	for _, s := range known {
		oldest = oldest.Or(s.backlog)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.dropping = oldest
}

// dropNext removes the objects of a deleted topic if it is time.
func (m *Manager) dropNext(ctx context.Context, img *metadata.Image, d metadata.DroppedTier, s *dropping) {
	if d.Restorable != nil {
		switch expired := !wall.Confirmed(m.o.Clock).Before(d.Since.Add(img.Keep())); {
		case m.fenced() != nil:
		case expired, isVoid(img, d):
			m.warnDrop(ctx, d, m.o.Metadata.KeepTopic(ctx, metadata.KeepTopic{ID: d.Topic, Release: true}))
		default:
			m.warnDrop(ctx, d, m.keepLeaderless(ctx, d))
		}
		return
	}
	forks := len(img.ForksOf(d.Topic))
	if s.img == nil && (forks < s.forks || !m.now().Before(s.next)) {
		s.img, s.forks = img, forks
		s.backlog = s.backlog.Or(coverage.Backlog{Since: m.now(), Why: "the deleted topic " + d.Name + " waits for a backup of the metadata"})
	}
	if s.img == nil || !m.saved(s.img.Offset()) {
		return
	}
	err := m.drop(ctx, s.img, d)
	s.img, s.next = nil, m.now().Add(dropRetry)
	if err != nil {
		s.next = time.Time{}
		s.backlog.Why = fmt.Sprintf("the deleted topic %s: %v", d.Name, err)
	} else {
		s.backlog = coverage.Backlog{}
	}
	m.warnDrop(ctx, d, err)
}

// warnDrop logs a failure. The caller tries again later.
func (m *Manager) warnDrop(ctx context.Context, d metadata.DroppedTier, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	if _, ok := m.quiet.Allow("drop", m.now()); ok {
		m.log.Warn("cannot remove the objects of a deleted topic; retrying", "topic", d.Name, "error", err)
	}
}

// drop deletes the objects of a topic that no topic forked from it uses, and removes the topic from
// the metadata's list if no object is left.
func (m *Manager) drop(ctx context.Context, img *metadata.Image, d metadata.DroppedTier) error {
	if err := m.fenced(); err != nil {
		return err
	}
	if err := assertGone(img, d.Topic); err != nil {
		return err
	}
	left := 0
	var keys []string
	remove := func() error {
		if len(keys) == 0 {
			return nil
		}
		if err := m.o.Bucket.Delete(ctx, keys...); err != nil {
			return err
		}
		m.stats.deleted.Add(int64(len(keys)))
		keys = keys[:0]
		return nil
	}
	for _, prefix := range prefixesOf(img, d.Topic) {
		for o, err := range m.o.Bucket.List(ctx, prefix, "") {
			if err != nil {
				return err
			}
			name, ok := format.ParseKey(o.Key)
			kept := strings.HasPrefix(o.Key, format.UndoPrefix(img.BucketDirectory(), d.Topic))
			if !kept && (!ok || !name.Manifest && shared(img.SharesOf(name.Partition), name)) {
				left++
				continue
			}
			if keys = append(keys, o.Key); len(keys) == deleteMax {
				if err := remove(); err != nil {
					return err
				}
			}
		}
	}
	if err := remove(); err != nil {
		return err
	}
	if left > 0 || len(img.ForksOf(d.Topic)) > 0 || wall.Confirmed(m.o.Clock).Sub(d.Since) < dropSettle {
		return nil
	}
	if err := m.o.Metadata.ForgetTier(ctx, d.Topic); err != nil && !errors.Is(err, kafka.ErrInvalidRequest) { // a fork was made meanwhile
		return err
	}
	m.log.Info("removed the objects of a deleted topic from the bucket", "topic", d.Name, "topicId", d.Topic)
	return nil
}

// prefixesOf returns the prefixes of all of a topic's keys in the bucket.
func prefixesOf(img *metadata.Image, id kafka.TopicID) []string {
	return []string{format.TopicPrefix(img.BucketDirectory(), id), format.UndoPrefix(img.BucketDirectory(), id)}
}
