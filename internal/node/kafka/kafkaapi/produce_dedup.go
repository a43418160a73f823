package kafkaapi

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/dedup"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
)

// Kafka's protocol cannot say that a record was dropped as a duplicate, and other clients see only
// a success. chronik's own producers ask for more in one of two ways.

// duplicatesTag is an empty tagged field of a Produce request. In the response, partitions with
// duplicates then have that field, too, with dedup.Dropped.Bits.
const duplicatesTag = 10_010

// AskForDuplicates makes the response to a request name the dropped records; see Duplicates.
func AskForDuplicates(req *kmsg.ProduceRequest) { req.UnknownTags.Set(duplicatesTag, nil) }

// Duplicates returns the records of an acknowledged batch that were dropped.
func Duplicates(answer *kmsg.ProduceResponseTopicPartition) dedup.Dropped {
	bits, _ := tagged(&answer.UnknownTags, duplicatesTag)
	return dedup.Dropped{Bits: bits}
}

// CountingSoftware is the software name of a franz-go producer that counts duplicates, and has no
// use for offsets. That client hides tagged fields, and shows only the base offset plus each
// record's index. So for a batch with duplicates, the base offset is countedOffset, with their
// number in the bits from 32 on.
const CountingSoftware = "chronik-produce"

const countedOffset = 1 << 62

// CountsAsDuplicate takes the offset that a producer named CountingSoftware was told for a record.
// It is true for as many records of a batch as were dropped.
func CountsAsDuplicate(offset int64) bool {
	return offset >= countedOffset && int64(uint32(offset)) < (offset-countedOffset)>>32
}

func (p *produce) hasTag(tag uint32) bool {
	if p.req.UnknownTags.Len() == 0 {
		return false
	}
	_, ok := tagged(&p.req.UnknownTags, tag)
	return ok
}

// reportDuplicates adds the dropped records to an answer, if the producer has asked for them.
func (p *produce) reportDuplicates(answer *kmsg.ProduceResponseTopicPartition, dropped dedup.Dropped) {
	switch {
	case dropped.Count == 0:
	case p.hasTag(duplicatesTag):
		answer.UnknownTags.Set(duplicatesTag, dropped.Bits)
	case p.r.Conn != nil && p.r.Conn.SoftwareName == CountingSoftware:
		answer.BaseOffset = countedOffset | int64(dropped.Count)<<32
	}
}

// loadWindows begins to load the deduplication windows of all partitions of the request at once,
// and reports whether the appends would have to wait for any. They then run in the request's reply.
func (p *produce) loadWindows() (waits bool) {
	p.eachDeduplicated(func(partition *replica.Partition) {
		waits = partition.LoadWindow() != nil || waits
	})
	return waits
}

// awaitWindows waits for the windows before the appends, which would hold up other requests.
func (p *produce) awaitWindows(ctx context.Context) {
	if !p.loadWindows() {
		return
	}
	p.eachDeduplicated(func(partition *replica.Partition) {
		if ready := partition.LoadWindow(); ready != nil {
			select {
			case <-ready:
			case <-ctx.Done():
			}
		}
	})
}

func (p *produce) eachDeduplicated(do func(*replica.Partition)) {
	if p.checks || !p.h.Replicas.Deduplicates() {
		return
	}
	image := p.h.Store.Image()
	for i := range p.req.Topics {
		t := &p.req.Topics[i]
		if topic := image.Topic(p.topicName(i)); topic == nil || !topic.Deduplicated {
			continue
		}
		topic, denied := p.topic(image, t)
		for j := 0; j < len(t.Partitions) && denied == nil; j++ {
			if partition, err := p.h.Replicas.Partition(topic.TopicPartition(t.Partitions[j].Partition)); err == nil {
				do(partition)
			}
		}
	}
}

// DedupStatusKey is a read-only topic key with a JSON array of [DedupStatus]. DescribeConfigs
// returns the key only on explicit request. Each broker describes the partitions that it leads.
const DedupStatusKey = "chronik.dedup.status"

// DedupStatus is a partition's deduplication window on its leader.
type DedupStatus struct {
	Partition int32 `json:"partition"`
	replica.Window
}

func asksForWindows(r *kmsg.DescribeConfigsRequestResource) bool {
	return r.ResourceType == kmsg.ConfigResourceTypeTopic && slices.Contains(r.ConfigNames, DedupStatusKey)
}

func (h *Handlers) dedupStatus(t *metadata.Topic) config.Entry {
	all := []DedupStatus{}
	for m := range t.Partitions.All() {
		p, err := h.Replicas.Partition(t.TopicPartition(m.Index))
		if err == nil && m.Leader == kafka.BrokerID(h.NodeID) && p.Config().Dedup.Header != "" {
			all = append(all, DedupStatus{m.Index, p.Window()})
		}
	}
	return reportEntry(DedupStatusKey, "The deduplication windows of the partitions that this broker leads.", all)
}
