package shares

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/test/oracle/pair"
)

func partitions(topic string, numbers ...int32) kmsg.DescribeShareGroupOffsetsRequestGroupTopic {
	return kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: topic, Partitions: numbers}
}

func (s *side) describeOffsets(group string, topics ...kmsg.DescribeShareGroupOffsetsRequestGroupTopic) {
	for version := range int16(2) {
		s.Start(version, &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group, Topics: topics}}})()
	}
}

func (s *side) alterOffsets(group, topic string, partition int32, start int64) {
	s.Start(0, &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: topic,
		Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: partition, StartOffset: start}}}}})()
	time.Sleep(s.Eventually)
}

func (s *side) deleteOffsets(group string, topics ...string) {
	req := &kmsg.DeleteShareGroupOffsetsRequest{GroupID: group}
	for _, topic := range topics {
		req.Topics = append(req.Topics, kmsg.DeleteShareGroupOffsetsRequestTopic{Topic: topic})
	}
	s.Start(0, req)()
}

// resets is about where a new group starts.
func (s *side) resets() {
	s.Create(pair.NewTopic("resets", 1, 1))
	s.produce("resets", 0, 5)
	for _, reset := range []string{"latest", "by_duration:PT1H"} {
		a := s.group(reset, "resets", "share.auto.offset.reset="+reset)
		s.describeOffsets(a.group)
		a.fetch(func(r *kmsg.ShareFetchRequest) { r.MaxWaitMillis = 2000 })
		s.describeOffsets(a.group)
		s.produce("resets", 0, 5)
		a.fetch()
		a.end()
	}
}

func (s *side) offsets() {
	for _, group := range []string{"", "none"} {
		s.describeOffsets(group)
		s.describeOffsets(group, partitions("t", 0))
		s.deleteOffsets(group, "t")
	}
	s.Start(1, &kmsg.DescribeShareGroupOffsetsRequest{})()
	s.alterOffsets("", "t", 0, 0)

	const group = "offsets"
	s.alterOffsets(group, "t", 0, 7) // creates the group
	s.describe(group)
	s.describeOffsets(group)
	s.describeOffsets(group, []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{}...)
	s.describeOffsets(group, partitions("t", 0, 1), partitions("u", 0), partitions("absent", 0))
	s.alterOffsets(group, "t", 9, 0)
	s.alterOffsets(group, "absent", 0, 0)
	s.Start(0, &kmsg.AlterShareGroupOffsetsRequest{GroupID: group})()
	for _, start := range []int64{7, 2} {
		s.alterOffsets(group, "t", 0, start)
		a := s.session(group, "a", "t")
		a.joined = s.join(group, "a", "t")
		a.fetch()
		a.end(offsets(start, 14, accept))
		s.describeOffsets(group, partitions("t", 0))
	}
	s.alterOffsets(group, "t", 0, 99)
	s.describeOffsets(group, partitions("t", 0))
	s.deleteOffsets(group)
	s.deleteOffsets(group, "absent")
	s.deleteOffsets(group, "t", "u")
	s.deleteOffsets(group, "t")
	s.describeOffsets(group)
}
