package httpapi

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// queueOffsets returns the state of a share group. Kafka's API does not tell which offsets after
// the start are finished, and the dry run of a reset needs that.
func (c *changeRequest) queueOffsets(ctx context.Context, name string) (committedOffsets, error) {
	node, err := c.coordinatorOf(groupNames(), name)
	if err != nil {
		return nil, err
	}
	var g api.GroupView
	if node == c.NodeID {
		g, err = c.visibleGroup(ctx, c.http, name)
	} else {
		err = c.getFrom(ctx, node, c.client, "/v1/consumer-groups/"+api.PathSegment(name), &g)
	}
	img, offsets := c.Metadata.Image(), committedOffsets{}
	for _, o := range g.Offsets {
		if t := img.Topic(o.Topic); t != nil {
			offsets[t.TopicPartition(o.Partition)] = committedOffset{o.Offset, o.Queue}
		}
	}
	return offsets, err
}

// alterStarts resets a share group, and returns the error code of each partition.
func (c *changeRequest) alterStarts(ctx context.Context, node kafka.BrokerID, name string, rows []resetRow) ([]int16, error) {
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = name
	for i, row := range rows {
		if i == 0 || row.Topic != rows[i-1].Topic {
			req.Topics = append(req.Topics, kmsg.AlterShareGroupOffsetsRequestTopic{Topic: row.Topic})
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions,
			kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: row.Partition, StartOffset: int64(row.To)})
	}
	resp, err := c.callOn(ctx, node, c.client, req)
	if err != nil {
		return nil, err
	}
	altered := resp.(*kmsg.AlterShareGroupOffsetsResponse)
	var codes []int16
	for _, t := range altered.Topics {
		for _, p := range t.Partitions {
			codes = append(codes, p.ErrorCode)
		}
	}
	return codes, changeError(name, altered.ErrorCode)
}

// addWindow corrects the counts of a reset for the unfinished records before Queue.Next. For a new
// offset among these, the counts are upper limits.
func (r *resetRow) addWindow() {
	passed := min(r.queue.Unfinished, int64(max(r.To-max(r.From, r.Start), 0)))
	r.Skipped, r.ReadAgain = r.Skipped+passed, max(r.ReadAgain-(r.queue.Unfinished-passed), 0)
}
