package queue

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/group"
	"chronik/internal/node/admin"
	"chronik/internal/node/deadletter"
)

var (
	// errMissing marks a letter whose record or topic is known to be gone.
	errMissing = errors.New("cannot be sent")
	// errUnread marks a letter for a topic that the group does not read now, but may read later.
	errUnread = errors.New("is held back")
)

// sources finds the records of letters.
type sources struct {
	*letters
	// topics are those that the group reads. Whoever may write to the dead-letter topic can forge a
	// letter, which must not reach other topics with the permissions of this command's user.
	topics kadm.TopicDetails
	last   []*kgo.Record // of the last fetch

	deleted   map[string]bool // topics that do not exist
	notBefore *string         // the name of the group's header, once a letter has needed it
}

func findSources(ctx context.Context, q *letters) (*sources, error) {
	s := &sources{letters: q, deleted: map[string]bool{}}
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: q.group}}
	err := repeat(ctx, q.timeout, func(ctx context.Context) error {
		resp, err := req.RequestWith(ctx, q.client)
		if err != nil {
			return err
		}
		var names []string
		for _, g := range resp.Groups {
			if err := admin.Err(g.ErrorCode, g.ErrorMessage); err != nil {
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

// recordOf returns the record to send for a letter, as a copy, and its size.
func (s *sources) recordOf(ctx context.Context, l *letter) (r *kgo.Record, size int, err error) {
	from := l.record
	switch t, ok := s.topics[l.Topic]; {
	case !ok:
		err = s.whyUnread(ctx, l.Topic)
	case int(l.Partition) >= len(t.Partitions):
		err = fmt.Errorf("%w: the topic has no such partition", errMissing)
	case l.Copy == deadletter.Full:
	case l.TopicID != "" && l.TopicID != kafka.TopicID(t.ID).String():
		err = fmt.Errorf("%w: it has no copy, and the topic was deleted and created again", errMissing)
	case l.Copy == deadletter.Deleted, l.Copy == deadletter.Compacted:
		err = fmt.Errorf("%w: the record was gone when the letter was written", errMissing)
	default:
		from, err = s.original(ctx, l)
		if err == nil && l.Timestamp != "" && !hasTimestamp(from, l.Timestamp) {
			err = fmt.Errorf("%w: it has no copy, and another record has its offset, as after a restore", errMissing)
		}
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
	if l.InvalidTime() {
		err = s.dropNotBefore(ctx, r)
	}
	return r, size, err
}

// hasTimestamp compares in nanoseconds, so that times after 2262 overflow as they do in the client.
func hasTimestamp(r *kgo.Record, decimal string) bool {
	millis, err := strconv.ParseInt(decimal, 10, 64)
	return err == nil && millis*1e6 == r.Timestamp.UnixNano()
}

// whyUnread returns the error for a topic that is not among the group's.
func (s *sources) whyUnread(ctx context.Context, topic string) error {
	if !s.deleted[topic] && kafka.CheckTopicName(topic) == nil {
		ctx, cancel := context.WithTimeout(ctx, s.timeout)
		defer cancel()
		topics, err := kadm.NewClient(s.client).ListTopics(ctx, topic)
		if err = cmp.Or(err, topics.Error()); err == nil {
			return fmt.Errorf("%w: the group does not read that topic, or has not read it since the group or the topic was recreated", errUnread)
		}
		if !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return connect.Needs(err, "write", acl.Topic, topic)
		}
		s.deleted[topic] = true
	}
	return fmt.Errorf("%w: the topic does not exist", errMissing)
}

// dropNotBefore removes an invalid not-before header, which would make the record a dead letter
// again.
func (s *sources) dropNotBefore(ctx context.Context, r *kgo.Record) error {
	if s.notBefore == nil {
		ctx, cancel := context.WithTimeout(ctx, s.timeout)
		defer cancel()
		keys, err := group.Config(ctx, admin.Over(s.client), s.group)
		if err != nil {
			return err
		}
		if s.notBefore = new(strings.TrimSpace(keys.Value("chronik.share.not.before.header"))); *s.notBefore != "" {
			s.note("records with an invalid time go back without the header %q, and so without a delay", *s.notBefore)
		}
	}
	r.Headers = slices.DeleteFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key != "" && h.Key == *s.notBefore })
	return nil
}

// original reads a letter's record from its topic.
func (s *sources) original(ctx context.Context, l *letter) (_ *kgo.Record, err error) {
	if r := s.fetched(l); r != nil {
		return r, nil
	}
	// Read uncommitted records too, because the group may have done so.
	s.last, err = s.read(ctx, &fetch.Cursor{TopicPartition: fetch.TopicPartition{Topic: l.Topic, Partition: l.Partition},
		Stretch: fetch.Stretch{Next: l.Offset, End: l.Offset + 1}, Uncommitted: true, Size: 64 << 10})
	if err != nil && !errors.Is(err, kerr.OffsetOutOfRange) {
		return nil, err
	}
	if r := s.fetched(l); r != nil {
		return r, nil
	}
	return nil, fmt.Errorf("%w: it has no copy, and the topic no longer has the record", errMissing)
}

func (s *sources) fetched(l *letter) *kgo.Record {
	i, ok := slices.BinarySearchFunc(s.last, l.Offset, func(r *kgo.Record, offset int64) int { return cmp.Compare(r.Offset, offset) })
	if !ok || s.last[i].Topic != l.Topic || s.last[i].Partition != l.Partition {
		return nil
	}
	return s.last[i]
}
