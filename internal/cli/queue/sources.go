package queue

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/fetch"
	"chronik/internal/node/deadletter"
)

// errMissing marks a letter whose record or topic is gone.
var errMissing = errors.New("cannot be sent")

// sources finds the records of letters.
type sources struct {
	*letters
	// topics are those that the group reads. Whoever may write to the dead-letter topic can forge a
	// letter, which must not reach other topics with the rights of this command's user.
	topics kadm.TopicDetails
	last   []*kgo.Record // of the last fetch
}

func findSources(ctx context.Context, q *letters) (*sources, error) {
	s := &sources{letters: q}
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: q.group}}
	err := repeat(ctx, q.timeout, func(ctx context.Context) error {
		resp, err := req.RequestWith(ctx, q.client)
		if err != nil {
			return err
		}
		var names []string
		for _, g := range resp.Groups {
			if err := connect.BrokerError(g.ErrorCode, g.ErrorMessage); err != nil {
				return err
			}
			for _, t := range g.Topics {
				names = append(names, t.Topic)
			}
		}
		if len(names) > 0 {
			s.topics, err = kadm.NewClient(q.client).ListTopics(ctx, names...)
		}
		return cmp.Or(err, s.topics.Error())
	})
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, fmt.Errorf("find the topics of group %s: %w", q.group, err)
	}
	return s, nil
}

// recordOf returns the record to send for a letter, in memory of its own, and its size.
func (s *sources) recordOf(ctx context.Context, l *letter) (r *kgo.Record, size int, err error) {
	from := l.record
	switch t, ok := s.topics[l.Topic]; {
	case !ok:
		err = fmt.Errorf("%w: the group does not read that topic, or you may not describe it", errMissing)
	case int(l.Partition) >= len(t.Partitions):
		err = fmt.Errorf("%w: the topic has no such partition", errMissing)
	case l.Copy == deadletter.Full:
	case l.TopicID != "" && l.TopicID != kafka.TopicID(t.ID).String():
		err = fmt.Errorf("%w: it has no copy, and the topic was deleted and created again", errMissing)
	default:
		from, err = s.original(ctx, l)
	}
	if err != nil {
		return nil, 0, err
	}
	r = &kgo.Record{Topic: l.Topic, Partition: l.Partition, Key: bytes.Clone(from.Key), Value: bytes.Clone(from.Value)}
	size = len(r.Key) + len(r.Value)
	for _, h := range from.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: h.Key, Value: bytes.Clone(h.Value)})
		size += len(h.Key) + len(h.Value)
	}
	return r, size, nil
}

// original reads a letter's record from its topic.
func (s *sources) original(ctx context.Context, l *letter) (_ *kgo.Record, err error) {
	if r := s.fetched(l); r != nil {
		return r, nil
	}
	// Uncommitted, as the group may have read it.
	s.last, err = s.read(ctx, &fetch.Cursor{TopicPartition: fetch.TopicPartition{Topic: l.Topic, Partition: l.Partition},
		Stretch: fetch.Stretch{Next: l.Offset, End: l.Offset + 1}, Uncommitted: true, Size: 64 << 10})
	if err != nil && !errors.Is(err, kerr.OffsetOutOfRange) {
		return nil, err
	}
	if r := s.fetched(l); r != nil {
		return r, nil
	}
	return nil, fmt.Errorf("%w: it has no copy, and retention or compaction has removed the record", errMissing)
}

func (s *sources) fetched(l *letter) *kgo.Record {
	i, ok := slices.BinarySearchFunc(s.last, l.Offset, func(r *kgo.Record, offset int64) int { return cmp.Compare(r.Offset, offset) })
	if !ok || s.last[i].Topic != l.Topic || s.last[i].Partition != l.Partition {
		return nil
	}
	return s.last[i]
}
