package broker

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
)

// A short disk waits for the uploads of its tiered partitions, but only their leaders see whether
// those make progress. So each second, a leader tells the nodes that are short of space.

// uploadsMax limits the partitions in a notice.
const uploadsMax = 2000

// uploads is the latest notice of a leader's uploads that make progress.
type uploads struct {
	at         time.Time
	partitions map[kafka.TopicPartition]bool
}

func encodeUploads(partitions []kafka.TopicPartition) (body []byte) {
	for _, id := range partitions[:min(len(partitions), uploadsMax)] {
		body = append(body, id.Topic[:]...)
		body = binary.LittleEndian.AppendUint32(body, uint32(id.Partition))
	}
	return body
}

// noteUploads ignores a notice that it cannot decode.
func (b *Broker) noteUploads(from peer.Identity, body []byte) {
	const idBytes = len(kafka.TopicID{}) + 4
	u := uploads{b.deps.Clock.Now(), map[kafka.TopicPartition]bool{}}
	c := cursor.LittleEndian(body)
	for range len(body) / idBytes {
		u.partitions[c.TopicPartition()] = true
	}
	if c.Done() == nil {
		b.uploading.Store(from.Broker, u)
	}
}

func (b *Broker) shareUploads(ctx context.Context) {
	for clock.Sleep(ctx, b.deps.Clock, shortInterval) {
		b.sendUploads()
	}
}

// sendUploads sends a notice to each node that is short of space, this one included.
func (b *Broker) sendUploads() {
	img := b.controller.Image()
	var moving map[kafka.TopicPartition]bool
	for other := range img.Brokers() {
		if !b.short(other.ID) {
			continue
		}
		if moving == nil {
			moving = b.uploads.Uploading()
			b.uploading.Store(b.id, uploads{b.deps.Clock.Now(), moving}) // also for a follower's request
		}
		if other.ID == b.id || b.peers == nil || !img.Has(compat.UploadProgress) {
			continue
		}
		shared := slices.SortedFunc(maps.Keys(moving), kafka.TopicPartition.Compare)
		shared = slices.DeleteFunc(shared, func(id kafka.TopicPartition) bool {
			p := img.Partition(id)
			return p == nil || !slices.Contains(p.Replicas, other.ID)
		})
		if len(shared) > 0 {
			b.peers.Notify(other.ID, peer.Uploading, encodeUploads(shared))
		}
	}
}

// isUploading is store.Options.Uploading.
func (b *Broker) isUploading(id kafka.TopicPartition) bool {
	for _, notice := range b.uploading.Range {
		if u := notice.(uploads); u.partitions[id] && b.deps.Clock.Now().Sub(u.at).Abs() < shortLasts {
			return true
		}
	}
	return false
}
