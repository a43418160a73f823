package kafkaapi

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
)

// fetchRequest is a Fetch request of any version.
type fetchRequest struct {
	version      int16
	topicIDs     bool // topics are identified by ID (from version 13)
	kafkaGo      bool // see fromKafkaGo
	sessionID    int32
	sessionEpoch int32
	maxWait      time.Duration
	minBytes     int
	maxBytes     int
	isolation    replica.Isolation
	rack         string // the client's rack (from version 11)
	replicaID    int32  // -1 for a consumer, -2 for a debugging consumer, otherwise a Kafka broker
	entries      []fetchEntry
	forgotten    []fetchKey
	principal    string // the client's principal; empty without access control
	roles        []string
	basis        fetchBasis
}

// fetchEntry is one partition of a Fetch request and its result.
type fetchEntry struct {
	key   fetchKey
	topic string // the topic's name; empty if the ID is unknown
	fetchParams
	turn    uint64 // see sessionPartition
	changes uint64 // the replica's Changes before the read

	// refused is set if the entry failed without reading the partition. As in Kafka, such entries
	// come last in the response and do not end the wait.
	refused         bool
	unchanged       bool // nothing new for the session: omitted from the response
	code            int16
	partition       *replica.Partition
	highWatermark   kafka.Offset
	lastStable      kafka.Offset
	logStart        kafka.Offset
	aborted         []log.AbortedTransaction
	withAborted     bool // the response has the list of aborted transactions, even if empty
	diverging       *kafka.EpochOffset
	leaderHint      kafka.BrokerID // the current leader to report (KIP-951); NoLeader for none
	leaderEpoch     kafka.LeaderEpoch
	readReplica     kafka.BrokerID // the preferred read replica (KIP-392); NoLeader for none
	partitionCount  int32          // number of partitions in the topic
	knownPartitions int32          // partitions that the client knows when its session starts; see newPartitions in fetch_session.go
	records         replica.Records
	sections        []replica.Section // the parts of records to send; nil for all of it
	onlyEmpty       bool              // records is the empty batch at the log's end; see fetch.holdsBack
	next            kafka.Offset      // the offset that follows the records
	size            int               // size of the records, in bytes
	full            bool              // more records remain than maxBytes allows
	more            bool              // more records remain in another segment, which only the next fetch reads
	behind          int64             // bytes that remain in the local log
	// pending is set while data is being downloaded from the bucket, or cannot be downloaded. The
	// response then waits unless it has other records.
	pending bool
}

// clear removes the result of the previous attempt.
func (e *fetchEntry) clear() {
	e.records.Release()
	e.records, e.sections, e.onlyEmpty = replica.Records{}, nil, false
	e.size, e.behind, e.full, e.more, e.pending, e.code = 0, 0, false, false, false, 0
	e.highWatermark, e.lastStable, e.logStart = kafka.NoOffset, kafka.NoOffset, kafka.NoOffset
	e.aborted, e.withAborted, e.diverging = nil, false, nil
	e.leaderHint, e.leaderEpoch, e.readReplica = kafka.NoLeader, kafka.NoLeaderEpoch, kafka.NoLeader
}

// setRecords takes over the records of a read.
func (e *fetchEntry) setRecords(res *replica.FetchResult) {
	e.records, e.sections, e.onlyEmpty = res.Records, res.Sections, res.OnlyEmpty
	e.size, e.next = 0, res.Next
	if e.sections == nil {
		e.size = e.records.Len()
	}
	for _, s := range e.sections {
		e.size += s.Length
	}
}

// refuse sets an error without reading the partition.
func (e *fetchEntry) refuse(err error) {
	e.clear()
	e.refused, e.withAborted, e.code = true, true, kafka.CodeOf(err)
}

// fail sets the partition's error.
func (e *fetchEntry) fail(err error) {
	e.clear()
	e.code = kafka.CodeOf(err)
}

// fetchPartitionsMax bounds the partitions of one request. Each partition uses more memory here
// than on the wire.
const fetchPartitionsMax = 200_000

// newFetchRequest converts a decoded request, using entries as buffer. For a duplicate partition
// the last parameters apply. It returns INVALID_REQUEST for more than fetchPartitionsMax
// partitions.
func newFetchRequest(m *kmsg.FetchRequest, entries []fetchEntry) (*fetchRequest, error) {
	r := &fetchRequest{
		version:      m.Version,
		topicIDs:     m.Version >= 13,
		kafkaGo:      fromKafkaGo(m),
		sessionID:    noSession,
		sessionEpoch: finalSessionEpoch,
		maxWait:      time.Duration(m.MaxWaitMillis) * time.Millisecond,
		minBytes:     int(m.MinBytes),
		maxBytes:     int(m.MaxBytes),
		isolation:    replica.ReadUncommitted,
		replicaID:    m.ReplicaID,
	}
	if m.Version >= 7 {
		r.sessionID, r.sessionEpoch = m.SessionID, m.SessionEpoch
	}
	if m.Version >= 11 {
		r.rack = m.Rack
	}
	if m.Version >= 15 {
		r.replicaID = m.ReplicaState.ID
	}
	if m.IsolationLevel == 1 {
		r.isolation = replica.ReadCommitted
	}
	n := 0
	for i := range m.Topics {
		n += len(m.Topics[i].Partitions)
	}
	for i := range m.ForgottenTopics {
		n += len(m.ForgottenTopics[i].Partitions)
	}
	if n > fetchPartitionsMax {
		return r, kafka.ErrInvalidRequest
	}
	r.entries = slices.Grow(entries[:0], n)
	var seen map[fetchKey]int
	if n > 16 {
		seen = make(map[fetchKey]int, n)
	}
	for i := range m.Topics {
		t := &m.Topics[i]
		for j := range t.Partitions {
			r.addEntry(r.key(t.Topic, t.TopicID, t.Partitions[j].Partition), &t.Partitions[j], seen)
		}
	}
	for i := range m.ForgottenTopics {
		t := &m.ForgottenTopics[i]
		for _, p := range t.Partitions {
			r.forgotten = append(r.forgotten, r.key(t.Topic, t.TopicID, p))
		}
	}
	return r, nil
}

// fromKafkaGo reports whether a request has the shape of those of kafka-go's Conn and Reader, which
// send no software name.
func fromKafkaGo(m *kmsg.FetchRequest) bool {
	if m.Version != 10 || m.SessionEpoch != finalSessionEpoch || len(m.Topics) != 1 {
		return false
	}
	parts := m.Topics[0].Partitions
	return len(parts) == 1 && parts[0].PartitionMaxBytes == m.MaxBytes && parts[0].LogStartOffset == 0
}

func (r *fetchRequest) key(name string, id [16]byte, partition int32) fetchKey {
	if r.topicIDs {
		return fetchKey{id: id, partition: partition}
	}
	return fetchKey{name: name, partition: partition}
}

func (r *fetchRequest) addEntry(k fetchKey, p *kmsg.FetchRequestTopicPartition, seen map[fetchKey]int) {
	params := fetchParams{
		from:               kafka.Offset(p.FetchOffset),
		maxBytes:           max(0, p.PartitionMaxBytes),
		currentLeaderEpoch: kafka.NoLeaderEpoch,
		lastFetchedEpoch:   kafka.NoLeaderEpoch,
	}
	if r.version >= 9 {
		params.currentLeaderEpoch = optionalEpoch(p.CurrentLeaderEpoch)
	}
	if r.version >= 12 {
		params.lastFetchedEpoch = optionalEpoch(p.LastFetchedEpoch)
	}
	if seen != nil {
		if i, ok := seen[k]; ok {
			r.entries[i].fetchParams = params
			return
		}
		seen[k] = len(r.entries)
	} else {
		for i := range r.entries {
			if r.entries[i].key == k {
				r.entries[i].fetchParams = params
				return
			}
		}
	}
	r.entries = append(r.entries, fetchEntry{key: k, fetchParams: params})
}

// optionalEpoch maps all negative epochs to NoLeaderEpoch.
func optionalEpoch(epoch int32) kafka.LeaderEpoch {
	return max(kafka.NoLeaderEpoch, kafka.LeaderEpoch(epoch))
}

// allowed reports whether the client may read the entry's topic. Unknown IDs are left to resolve.
func (e *fetchEntry) allowed(img *metadata.Image, topicIDs bool, a *access) bool {
	if a.by == nil {
		return true
	}
	name := e.key.name
	if topicIDs {
		name = e.topic
		if topic := img.TopicByID(e.key.id); topic != nil {
			name = topic.Name
		}
	}
	return topicIDs && name == "" || a.may(acl.Read, acl.Topic, name)
}

// resolve looks up the entry's topic. It returns Kafka's error if the partition does not exist.
func (e *fetchEntry) resolve(img *metadata.Image, topicIDs bool, now time.Time) (kafka.TopicPartition, error) {
	var topic *metadata.Topic
	if !topicIDs {
		e.topic = e.key.name
		topic = img.Topic(e.topic)
	} else {
		topic = img.TopicByID(e.key.id)
		switch {
		case topic != nil:
			e.topic = topic.Name
		case e.topic == "":
			return kafka.TopicPartition{}, kafka.ErrUnknownTopicID
		default: // the session's topic was deleted, and perhaps recreated with another ID
			if again := img.Topic(e.topic); again != nil && again.Partitions.At(e.key.partition) != nil {
				return kafka.TopicPartition{}, kafka.ErrInconsistentTopicID
			}
		}
	}
	if topic == nil || topic.Partitions.At(e.key.partition) == nil {
		return kafka.TopicPartition{}, kafka.ErrUnknownTopicOrPartition
	}
	e.countPartitions(topic, now)
	return kafka.TopicPartition{Topic: topic.ID, Partition: e.key.partition}, nil
}
