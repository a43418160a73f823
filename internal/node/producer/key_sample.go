package producer

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/record"
	"chronik/internal/node/admin"
)

const (
	sampleWait    = 2 * time.Second
	sampleKeysMax = 1000
	// fitPercent is the share of the keys that a partitioner must explain. It is below 100, or one
	// record that someone has sent to the wrong partition would hide the partitioner.
	fitPercent = 90
	// chanceMax is how likely it may be that keys which were placed otherwise fit a partitioner.
	// That takes ten keys with two partitions, and four with six.
	chanceMax = 0.001
)

// KeySample has the partitions of some keys of a topic, which show how its producers hash keys.
type KeySample struct {
	Topic      string
	Partitions int32 // 0 if the topic does not exist, or may not be described

	keys     map[placedKey]bool
	err      error                       // why keys may be missing
	readable *kmsg.MetadataResponseTopic // nil if the client may not read the topic
}

type placedKey struct {
	hashes    [len(partitioners)]uint32
	partition int32
}

func placed(key []byte, partition int32) placedKey {
	k := placedKey{partition: partition}
	for i, p := range partitioners {
		k.hashes[i] = p.hash(key)
	}
	return k
}

// SampleKeys reads some of a topic's newest keys, for at most two seconds. The sample is empty if
// the client may not read the topic, or if there is only one partition.
func SampleKeys(ctx context.Context, c admin.Client, topic string) *KeySample {
	ctx, cancel := context.WithTimeout(ctx, sampleWait)
	defer cancel()
	s := &KeySample{Topic: topic}
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	req.IncludeTopicAuthorizedOperations = true // a refused fetch would appear in the audit log
	resp, err := req.RequestWith(ctx, c)
	if err != nil || len(resp.Topics) != 1 {
		s.err = err
		return s
	}
	t := &resp.Topics[0]
	s.Partitions = int32(len(t.Partitions))
	unknown := t.AuthorizedOperations < 0
	if !unknown && t.AuthorizedOperations&(1<<acl.Read) == 0 {
		return s
	}
	s.readable = t
	if s.Partitions > 1 {
		s.err = c.SampleKeys(ctx, t, sampleWait, s.Add)
	}
	return s
}

// Has reports whether the topic has a record at its partition and offset, by its key and timestamp.
// A record without a timestamp is recognized by its key. What cannot be read counts as missing.
func (s *KeySample) Has(ctx context.Context, c admin.Client, want *kgo.Record, offset int64) (found bool) {
	if s.readable == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, sampleWait)
	defer cancel()
	timestamp := want.Timestamp.UnixMilli()
	err := c.RecordAt(ctx, s.readable, want.Partition, offset, func(r *record.Record) {
		found = bytes.Equal(r.Key, want.Key) && (timestamp < 0 || timestamp == r.Timestamp)
	})
	return found && err == nil
}

// Add adds a key, unless the sample is full.
func (s *KeySample) Add(partition int32, key []byte) {
	if len(key) == 0 || len(s.keys) == sampleKeysMax { // librdkafka places empty keys at random
		return
	}
	if s.keys == nil {
		s.keys = map[placedKey]bool{}
	}
	s.keys[placed(key, partition)] = true
}

// Empty reports whether the sample has no key.
func (s *KeySample) Empty() bool { return len(s.keys) == 0 }

// Fitting returns the partitioners that put the keys where they are, in a topic with that many
// partitions. An empty sample fits none.
func (s *KeySample) Fitting(partitions int32) (fitting []Partitioner) {
	if s.Empty() || partitions == 0 {
		return nil
	}
	for _, p := range partitioners {
		if 100*s.explained(p, partitions) >= fitPercent*len(s.keys) {
			fitting = append(fitting, p)
		}
	}
	return fitting
}

// explained returns the number of keys that a partitioner puts where they are.
func (s *KeySample) explained(p Partitioner, partitions int32) (n int) {
	i := slices.Index(partitioners[:], p)
	for key := range s.keys {
		if key.hashes[i]%uint32(partitions) == uint32(key.partition) {
			n++
		}
	}
	return n
}

// chance returns an upper bound of the probability that a partitioner explains as many keys in
// random partitions.
func (s *KeySample) chance(p Partitioner) float64 {
	explained := s.explained(p, s.Partitions)
	chance := math.Pow(float64(s.Partitions), -float64(explained))
	for i := range len(s.keys) - explained { // any of the keys could be the exceptions
		chance *= float64(len(s.keys)-i) / float64(i+1)
	}
	return chance
}

// Hashed reports whether some partitioner fits the sample.
func (s *KeySample) Hashed() bool { return len(s.Fitting(s.Partitions)) > 0 }

// Choice is the way to place keys that a sample suggests.
type Choice struct {
	Partitioner Partitioner
	Note        string // for the user; empty if there is nothing to say

	// guess fits the keys of sample, but they are too few to prove it. It applies only to them.
	guess  Partitioner
	sample *KeySample
}

// Choose returns the only partitioner that fits the sample, and otherwise Murmur2.
func (s *KeySample) Choose() Choice {
	c := Choice{Partitioner: Murmur2}
	switch fitting := s.Fitting(s.Partitions); {
	case s.Empty() && s.err != nil:
		c.Note = fmt.Sprintf("using the partitioner murmur2, because the keys of topic %s cannot be read: %v",
			s.Topic, s.err)
	case len(fitting) != 1 || fitting[0] == Murmur2:
	case s.chance(fitting[0]) > chanceMax:
		c.guess = fitting[0]
		c.sample = s
		c.Note = fmt.Sprintf("topic %s has too few keys to prove the partitioner %s; "+
			"using that for its keys, and murmur2 for new ones", s.Topic, c.guess)
	default:
		c.Partitioner = fitting[0]
		c.Note = fmt.Sprintf("using the partitioner %s, which has placed the keys of topic %s", fitting[0], s.Topic)
	}
	return c
}

// Exception returns the partition of a key to which c.Partitioner does not apply, in a topic with
// that many partitions; AnyPartition for other keys.
func (c Choice) Exception(key []byte, partitions int32) int32 {
	if c.sample == nil || !c.sample.keys[placed(key, c.guess.Partition(key, c.sample.Partitions))] {
		return AnyPartition
	}
	return c.guess.Partition(key, partitions)
}
