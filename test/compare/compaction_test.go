//go:build integration && linux

package compare

import (
	"errors"
	"fmt"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// compact measures how long one partition takes to lose nine of the ten values of each key, after
// its cleanup.policy has changed. A smaller topic first warms the broker up.
func compact(t *testing.T, start starter) result {
	// By default, both products look for work every 15 s, which would be most of the result.
	s := newSide(t, start(t, 1, "log.cleaner.backoff.ms=50"))
	s.compactTopic(scaled(25))
	return s.compactTopic(scaled(100))
}

// compactTopic writes each key of so many batches ten times, and measures their compaction.
//
// The last segment is never compacted, so more than a segment of records with one further key
// follows. Both products compact from the oldest segment on, and have therefore finished with the
// keys when the first of those records is gone.
func (s *side) compactTopic(batches int) result {
	const passes = 10
	segmentBatches := max(2, scaled(64))
	topic := s.createTopic(1, fmt.Sprint("segment.bytes=", segmentBatches<<20))
	var log [][]byte
	for b := range batches {
		log = append(log, buildBatch(batchRecords, func(i int) []byte { return keyOf(b*batchRecords + i) }))
	}
	for range passes - 1 {
		log = append(log, log[:batches]...)
	}
	padding := buildBatch(batchRecords, func(int) []byte { return []byte("padding") })
	for range segmentBatches + segmentBatches/8 + 2 {
		log = append(log, padding)
	}
	client := s.client()
	for _, batch := range log {
		_, err := s.send(client, topic, batch, 0)
		s.must(err)
	}
	syscall.Sync()

	keys := batches * batchRecords
	end := int64(passes * keys)
	r := s.timed(func() int {
		altered, err := s.admin.AlterTopicConfigs(s.ctx, []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}, topic.Topic)
		s.must(err)
		s.must(altered[0].Err)
		s.eventually("compact", func() error {
			if first := s.firstRecords(topic.Topic, end, 1)[0]; first.Offset == end {
				return errors.New("the padding is not compacted")
			}
			return nil
		})
		return 1
	})
	for i, got := range s.firstRecords(topic.Topic, 0, keys) {
		if want := end - int64(keys-i); got.Offset != want || string(got.Key) != string(keyOf(i)) {
			s.must(fmt.Errorf("record %d has offset %d and key %s, want %d and %s", i, got.Offset, got.Key, want, keyOf(i)))
		}
	}
	return r
}

func keyOf(i int) []byte { return fmt.Appendf(nil, "k%07d", i) }

// firstRecords returns n records of partition 0, from an offset on. It fetches a batch at a time.
func (s *side) firstRecords(topic string, from int64, n int) (records []*kgo.Record) {
	client, err := s.connect(kgo.FetchMaxPartitionBytes(1), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(from)}}))
	s.must(err)
	defer client.Close()
	for len(records) < n {
		fetches := client.PollRecords(s.ctx, n-len(records))
		s.must(fetches.Err())
		records = append(records, fetches.Records()...)
	}
	return records
}
