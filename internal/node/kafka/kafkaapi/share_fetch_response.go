package kafkaapi

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wire"
	"chronik/internal/coord/share"
)

// shareTopics groups results by topic. Java's client keeps only one entry for each topic.
func shareTopics(result *share.Response) (topics [][]*share.PartitionResponse) {
	index := map[kafka.TopicID]int{}
	for _, p := range result.Partitions {
		i, ok := index[p.ID.Topic]
		if !ok {
			i, index[p.ID.Topic], topics = len(topics), len(topics), append(topics, nil)
		}
		topics[i] = append(topics[i], p)
	}
	return topics
}

// shareLeader returns the current leader if a result says that this node is not the leader, and
// adds its endpoint to nodes (KIP-951). It returns zeros only if there is no error, as Kafka does.
// With an error, franz-go would read zeros as broker 0, and stop fetching the partition.
func (h *Handlers) shareLeader(conn *Conn, p *share.PartitionResponse, nodes *[]nodeEndpoint) (id, epoch int32) {
	err := errors.Join(p.FetchErr, p.AcknowledgeErr)
	if err == nil {
		return 0, 0
	}
	moved := errors.Is(err, kafka.ErrNotLeaderOrFollower) || errors.Is(err, kafka.ErrFencedLeaderEpoch)
	if topic := h.Store.Image().TopicByID(p.ID.Topic); moved && topic != nil {
		if hint, ok := h.leaderHint(conn, topic.Name, p.ID.Partition); ok {
			*nodes = addNode(*nodes, hint.node)
			return int32(hint.node.id), int32(hint.epoch)
		}
	}
	return int32(kafka.NoLeader), int32(kafka.NoLeaderEpoch)
}

func (h *Handlers) fillShareAcknowledge(conn *Conn, resp *kmsg.ShareAcknowledgeResponse, result *share.Response) {
	resp.AcquisitionLockTimeoutMillis = int32(result.LockDuration.Milliseconds())
	var nodes []nodeEndpoint
	for _, partitions := range shareTopics(result) {
		topic := kmsg.ShareAcknowledgeResponseTopic{TopicID: partitions[0].ID.Topic}
		for _, p := range partitions {
			out := kmsg.ShareAcknowledgeResponseTopicPartition{
				Partition: p.ID.Partition, ErrorCode: kafka.CodeOf(p.AcknowledgeErr), ErrorMessage: kafka.Message(p.AcknowledgeErr),
			}
			out.CurrentLeader.LeaderID, out.CurrentLeader.LeaderEpoch = h.shareLeader(conn, p, &nodes)
			topic.Partitions = append(topic.Partitions, out)
		}
		resp.Topics = append(resp.Topics, topic)
	}
	for _, n := range nodes {
		resp.NodeEndpoints = append(resp.NodeEndpoints, kmsg.ShareAcknowledgeResponseNodeEndpoint{NodeID: int32(n.id), Host: n.host, Port: n.port, Rack: n.rack})
	}
}

// encodeShareFetch encodes a response whose records go from the page cache to the socket, like
// those of a Fetch. refused is the error of the whole request.
func (h *Handlers) encodeShareFetch(conn *Conn, result *share.Response, refused error) (*wire.Payload, error) {
	w := payloadWriter{buf: make([]byte, 0, 64+64*len(result.Partitions))}
	w.int32(0) // throttle time
	w.error(refused)
	w.int32(int32(result.LockDuration.Milliseconds()))
	var nodes []nodeEndpoint
	topics := shareTopics(result)
	w.arrayLen(true, len(topics))
	for _, partitions := range topics {
		w.buf = append(w.buf, partitions[0].ID.Topic[:]...)
		w.arrayLen(true, len(partitions))
		for _, p := range partitions {
			w.int32(p.ID.Partition)
			w.error(p.FetchErr)
			w.error(p.AcknowledgeErr)
			leader, epoch := h.shareLeader(conn, p, &nodes)
			w.int32(leader)
			w.int32(epoch)
			w.noTags(true)
			if err := h.encodeAcquired(&w, p); err != nil {
				return nil, err
			}
			w.noTags(true)
		}
		w.noTags(true)
	}
	w.nodes(nodes)
	w.noTags(true)
	return &wire.Payload{Parts: w.finish(), Release: result.Release}, nil
}

func (h *Handlers) encodeAcquired(w *payloadWriter, p *share.PartitionResponse) error {
	size, count := 0, int64(0)
	for i := range p.Reads {
		for _, s := range p.Reads[i].Sections {
			size += s.Length
		}
	}
	w.arrayLen(true, size)
	for i := range p.Reads {
		for _, s := range p.Reads[i].Sections {
			part := p.Reads[i].Records.Section(s.Position, s.Length)
			if err := w.records(&part); err != nil {
				return err
			}
		}
	}
	w.arrayLen(true, len(p.Acquired))
	for _, a := range p.Acquired {
		w.int64(int64(a.First))
		w.int64(int64(a.Last))
		w.int16(a.Deliveries)
		w.noTags(true)
		count += int64(a.Last-a.First) + 1
	}
	h.Traffic.Read(count, int64(size))
	return nil
}
