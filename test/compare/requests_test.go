//go:build integration && linux

package compare

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// metadata asks for all topics.
func metadata(s *side) round {
	topic := s.primedTopic().Topic
	broker := s.client().SeedBrokers()[0]
	return func() result {
		return s.repeat(func() error {
			response, err := kmsg.NewPtrMetadataRequest().RequestWith(s.ctx, broker)
			if err != nil {
				return err
			}
			for _, t := range response.Topics {
				if *t.Topic == topic && len(t.Partitions) == partitions {
					return nil
				}
			}
			return fmt.Errorf("the metadata lack the partitions of %s", topic)
		})
	}
}

// offsetsByTimestamp looks up a random time in all partitions of a topic with 2 million orders.
func offsetsByTimestamp(s *side) round {
	const perMilli = 100
	const batchMillis = batchRecords / perMilli
	topic := s.createTopic(partitions)
	millis := int64(scaled(2_000_000/partitions/batchRecords) * batchMillis)
	first := time.Now().UnixMilli() - millis
	client := s.client()
	for at := first; at < first+millis; at += batchMillis {
		batch := buildTimedBatch(batchRecords, nil, at, perMilli)
		for p := range int32(partitions) {
			_, err := s.send(client, topic, batch, p)
			s.must(err)
		}
	}
	return func() result {
		return s.repeat(func() error {
			after := rand.Int64N(millis)
			return s.lookUp(client, topic.Topic, first+after, after*perMilli)
		})
	}
}

// lookUp checks that all partitions have their first record with a timestamp at that offset.
func (s *side) lookUp(client *kgo.Client, topic string, timestamp, offset int64) error {
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic}}
	for p := range int32(partitions) {
		request.Topics[0].Partitions = append(request.Topics[0].Partitions,
			kmsg.ListOffsetsRequestTopicPartition{Partition: p, CurrentLeaderEpoch: -1, Timestamp: timestamp})
	}
	response, err := request.RequestWith(s.ctx, client.SeedBrokers()[0])
	if err != nil {
		return err
	}
	if found := len(response.Topics[0].Partitions); found != partitions {
		return fmt.Errorf("%d of %d partitions have answered", found, partitions)
	}
	for _, p := range response.Topics[0].Partitions {
		if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
			return err
		}
		if p.Timestamp != timestamp || p.Offset != offset {
			return fmt.Errorf("found timestamp %d at offset %d, want %d at %d", p.Timestamp, p.Offset, timestamp, offset)
		}
	}
	return nil
}

// committer commits the offsets of all partitions for its group, one higher each time.
type committer struct {
	*side
	client *kgo.Client
	topic  kadm.CreateTopicResponse
	group  string
	offset int64
}

func (c *committer) commit() error {
	c.offset++
	request := kmsg.NewPtrOffsetCommitRequest()
	request.Group = c.group
	request.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: c.topic.Topic, TopicID: c.topic.ID}}
	for p := range int32(partitions) {
		request.Topics[0].Partitions = append(request.Topics[0].Partitions,
			kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: c.offset, LeaderEpoch: -1})
	}
	response, err := request.RequestWith(c.ctx, c.client)
	if err != nil {
		return err
	}
	for _, p := range response.Topics[0].Partitions {
		err = errors.Join(err, kerr.ErrorForCode(p.ErrorCode))
	}
	return err
}

func offsetCommits(groups int) func(*side) round {
	return func(s *side) round {
		topic := s.primedTopic()
		var committers []*committer
		var steps []func() error
		for range groups {
			c := &committer{side: s, client: s.client(), topic: topic, group: newName()}
			s.eventually("find the coordinator", c.commit)
			committers = append(committers, c)
			steps = append(steps, c.commit)
		}
		return func() result {
			r := s.repeat(steps...)
			for _, c := range committers {
				s.checkCommitted(c.group, topic.Topic, c.offset)
			}
			return r
		}
	}
}

// checkCommitted checks that a group has the same offset in all partitions.
func (s *side) checkCommitted(group, topic string, want int64) {
	offsets, err := s.admin.FetchOffsets(s.ctx, group)
	s.must(errors.Join(err, offsets.Error()))
	for p := range int32(partitions) {
		if committed, ok := offsets.Lookup(topic, p); !ok || committed.At != want {
			s.must(fmt.Errorf("group %s has offset %d in partition %d, want %d", group, committed.At, p, want))
		}
	}
}
