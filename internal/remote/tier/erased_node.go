package tier

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// CheckErasure returns what the bucket waits for until it lacks an erasure's records, as far as
// this node answers for that; "" if nothing. The notes say what cannot be checked.
func (m *Manager) CheckErasure(img *metadata.Image, e *metadata.Erasure) (waiting string, notes []string) {
	if waiting := m.checkLed(img, e); waiting != "" {
		return waiting, nil
	}
	if img.ErasureSurveyor() != m.o.Broker {
		return "", nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	found, ok := m.mu.surveyed[e.ID]
	if !ok || !samePartitions(found.partitions, e.Partitions) {
		return "the objects are not checked yet", nil
	}
	return found.waiting, found.notes
}

// checkLed explains a replacement that fails. It also waits for the copies of the searched topics
// to lose what their logs had lost before the search (erase.go): the search has not seen those
// records, and a restore would bring them back.
func (m *Manager) checkLed(img *metadata.Image, e *metadata.Erasure) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range e.Partitions {
		if t := m.mu.tasks[p.Partition]; t != nil {
			if err := t.unerased.Load(); err != nil {
				return fmt.Sprintf("%s: %v", nameOf(img, p.Partition), *err)
			}
		}
	}
	for _, topicID := range slices.Concat(e.Searched, m.compactedOf(img, e)) {
		topic := img.TopicByID(topicID)
		if topic == nil {
			continue
		}
		for p := range topic.Partitions.All() {
			if p.Leader != m.o.Broker || p.Tier.Empty() || !p.Tier.Copy {
				continue
			}
			if t := m.mu.tasks[topic.TopicPartition(p.Index)]; t == nil || t.current.Load() < int64(e.Offset) {
				return fmt.Sprintf("the backup of %s/%d may have compacted or deleted records that could not "+
					"be searched; it is replaced within an hour, or by chronik tier flush %s",
					topic.Name, p.Index, topic.Name)
			}
		}
	}
	return ""
}

// compactedOf returns the compacted topics from which an erasure takes records. Suppose that it
// takes a tombstone by its position. A stale copy would lose that, and keep the deleted value.
func (m *Manager) compactedOf(img *metadata.Image, e *metadata.Erasure) (ids []kafka.TopicID) {
	for _, t := range e.Topics {
		if topic := img.TopicByID(t.ID); topic != nil {
			c, _ := m.o.Config.Load().ResolveTopic(topic.Config) // unknown keys were logged elsewhere
			if c.CleanupPolicy.Compact {
				ids = append(ids, t.ID)
			}
		}
	}
	return ids
}

func samePartitions(a, b []metadata.ErasedPartition) bool {
	return slices.EqualFunc(a, b, func(a, b metadata.ErasedPartition) bool {
		return a.Partition == b.Partition && slices.Equal(a.Offsets, b.Offsets)
	})
}

// nameOf names a partition, whose topic may be deleted.
func nameOf(img *metadata.Image, id kafka.TopicPartition) string {
	name := cmp.Or(img.Dropped(id.Topic).Name, id.Topic.String())
	if topic := img.TopicByID(id.Topic); topic != nil {
		name = topic.Name
	}
	return fmt.Sprintf("%s/%d", name, id.Partition)
}

// writers counts the jobs of this node that may write records to the bucket, by the offset of the
// metadata at their start. A job leaves out all records that were erased up to that offset.
type writers struct {
	mu      contain.Mutex
	running map[metadata.Offset]int
}

// BeginWrites notes a job that may write records to the bucket, until it calls end. It must read
// the lists of erased records after this call.
func (m *Manager) BeginWrites() (end func()) {
	w := &m.writers
	w.mu.Lock()
	defer w.mu.Unlock()
	at := m.o.Metadata.Image().Offset()
	w.running[at]++
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.running[at]--; w.running[at] == 0 {
			delete(w.running, at)
		}
	}
}

// writesSince is the answer to writesRPC.
type writesSince struct {
	// Offset is the lowest offset of the metadata that a present or future writer knows.
	Offset metadata.Offset `json:"offset"`
}

var writesRPC = peer.RPC[*struct{}, *writesSince]{
	Method: peer.BucketWrites, Request: peer.JSON[struct{}](), Response: peer.JSON[writesSince](),
}

func (m *Manager) answerWrites(context.Context, peer.Identity, *struct{}) (*writesSince, error) {
	w := &m.writers
	w.mu.Lock()
	defer w.mu.Unlock()
	oldest := m.o.Metadata.Image().Offset()
	for at := range w.running {
		oldest = min(oldest, at)
	}
	return &writesSince{oldest}, nil
}

// HandleWithoutBucket tells the other nodes that this one writes nothing to the bucket.
func HandleWithoutBucket(peers peer.Endpoint) {
	writesRPC.Handle(peers, func(context.Context, peer.Identity, *struct{}) (*writesSince, error) {
		return &writesSince{math.MaxInt64}, nil
	})
}

// askWrites returns a node's writesSince.
func (m *Manager) askWrites(ctx context.Context, node kafka.BrokerID) (*writesSince, error) {
	if node == m.o.Broker {
		return m.answerWrites(ctx, peer.Identity{}, nil)
	}
	if m.o.Peers == nil {
		return nil, peer.ErrNotSent
	}
	ctx, cancel := context.WithTimeout(ctx, surveyInterval)
	defer cancel()
	return writesRPC.Call(ctx, m.o.Peers, node, &struct{}{})
}
