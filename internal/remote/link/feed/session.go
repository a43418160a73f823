package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/rangeread"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
	"chronik/internal/storage/log"
)

const (
	// fetchWait is how long the source holds a fetch without records. A partition that joins the
	// session may wait this long for its first fetch.
	fetchWait = 500 * time.Millisecond
	// The size of a fetch response is linkBytes divided by the number of the link's sessions on
	// this node, but stays between the following two constants. A session holds at most three
	// responses.
	linkBytes     = 32 << 20
	fetchBytesMin = 64 << 10
	fetchBytesMax = 8 << 20
	// uncommittedMax is how many responses a session may append before its replicas have committed
	// the first.
	uncommittedMax = 4
	// commitMax is how long a session waits for the local replicas to commit its appends. After
	// that it hands the lagging partitions back to the Fetcher.
	commitMax = 5 * time.Second
	// gapResponses is the number of empty responses after which a gap at the end of a log is
	// assumed.
	gapResponses = 10
)

// session fetches from one broker of the source, in a fetch session (KIP-227): requests and
// responses name only the partitions that have changed. One goroutine fetches while a second one
// appends the previous response. The field states and those after it are guarded by fetcher.mu.
type session struct {
	f      *Fetcher
	source *source.Client
	broker kafka.BrokerID

	states  map[source.Name]*fetchState
	names   map[kafka.TopicID]string
	changed map[source.Name]*fetchState   // partitions changed since the last request
	removed map[source.Name]kafka.TopicID // partitions removed since the last request
	known   map[source.Name]*fetchState   // partitions whose fetch offset the source knows
	behind  map[source.Name]*fetchState   // compacted partitions that have not reached the source's end
	id      int32                         // the fetch session's ID; 0 if the source has no session
	epoch   int32                         // the session epoch of the next request
	byName  bool                          // fetch by topic name, because a topic has no ID
	// answered is the start time of the last request that got a response.
	answered time.Time
}

// piece has the batches that one response adds to a partition.
type piece struct {
	*fetchState
	log.CompactedRange
}

func (f *Fetcher) sessionLocked(ctx context.Context, src *source.Client, broker kafka.BrokerID) *session {
	s := f.mu.sessions[broker]
	if s == nil {
		s = &session{f: f, source: src, broker: broker, states: map[source.Name]*fetchState{}, names: map[kafka.TopicID]string{},
			changed: map[source.Name]*fetchState{}, removed: map[source.Name]kafka.TopicID{}, known: map[source.Name]*fetchState{}, behind: map[source.Name]*fetchState{}}
		f.mu.sessions[broker] = s
		f.working.Go(func() { s.run(ctx) })
	}
	return s
}

func (s *session) addLocked(t *fetchState) {
	t.partition.fetchState, t.session = t, s
	s.states[t.name], s.changed[t.name], s.names[t.sourceID] = t, t, t.name.Topic
	if _, again := s.removed[t.name]; again || t.sourceID.IsZero() && !s.byName {
		s.epoch = 0 // start a new session, or the source would omit a partition that it already knows
	}
	s.byName = s.byName || t.sourceID.IsZero()
}

func (s *session) removeLocked(t *fetchState) {
	if s.known[t.name] != nil {
		s.removed[t.name] = t.sourceID
	}
	delete(s.states, t.name)
	delete(s.changed, t.name)
	delete(s.known, t.name)
	delete(s.behind, t.name)
}

// run fetches until the session has no partitions. An error of the whole session hands all of them
// back to the Fetcher.
func (s *session) run(ctx context.Context) {
	f := s.f
	responses, done := make(chan []piece, 1), make(chan struct{})
	go func() {
		defer close(done)
		s.appendAll(ctx, responses)
	}()
	defer func() {
		close(responses)
		<-done
	}()
	for {
		req := s.request()
		if req == nil {
			return
		}
		began := f.now()
		var pieces []piece
		var size int
		err := contain.Do(func() error {
			resp, err := s.source.Broker(int(s.broker)).Request(ctx, req)
			if err == nil {
				pieces, size, err = s.receive(resp.(*kmsg.FetchResponse), began)
			}
			return err
		})
		rate := s.conclude(err)
		if len(pieces) > 0 {
			responses <- pieces
		}
		f.limiter.Reserve(f.now(), rate, float64(size))
		pause := f.limiter.Delay(f.now(), rate)
		if size == 0 && err == nil { // some sources respond at once instead of waiting for records
			pause = max(pause, passPause-f.now().Sub(began))
		}
		if pause > 0 {
			clock.Sleep(ctx, f.s.Clock, pause)
		}
	}
}

// conclude hands all partitions back if a fetch has failed, and returns the current rate limit.
func (s *session) conclude(err error) pace.Rate {
	s.f.mu.Lock()
	defer s.f.mu.Unlock()
	if err != nil {
		for _, t := range s.states {
			s.f.failLocked(t.partition, fmt.Errorf("fetch from broker %d of the source: %w", s.broker, err))
		}
	}
	return s.f.mu.rate
}

// request returns the next request, or ends the session and returns nil.
func (s *session) request() kmsg.Request {
	f := s.f
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(s.states) == 0 {
		delete(f.mu.sessions, s.broker)
		return nil
	}
	size := float64(f.s.Memory.Scale(linkBytes) / int64(len(f.mu.sessions)))
	if rate := f.mu.rate.PerSecond; rate > 0 {
		size = min(size, rate/4)
	}
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = int32(fetchWait.Milliseconds()), 1, int32(min(max(size, fetchBytesMin), fetchBytesMax))
	req.SessionID, req.SessionEpoch = s.id, s.epoch
	send := s.changed
	if s.epoch == 0 {
		send = s.states // in random order, so that no partition starves without a session
		clear(s.removed)
	}
	at := map[string]int{}
	for name, t := range send {
		if _, ok := at[name.Topic]; !ok {
			at[name.Topic], req.Topics = len(req.Topics), append(req.Topics, kmsg.FetchRequestTopic{Topic: name.Topic, TopicID: t.sourceID})
		}
		p, topic := kmsg.NewFetchRequestTopicPartition(), &req.Topics[at[name.Topic]]
		p.Partition, p.FetchOffset, p.CurrentLeaderEpoch, p.PartitionMaxBytes = name.Index, int64(t.offset()), int32(t.sourceEpoch), fetchBytesMax/2
		topic.Partitions, s.known[name] = append(topic.Partitions, p), t
	}
	for name, id := range s.removed {
		req.ForgottenTopics = append(req.ForgottenTopics, kmsg.FetchRequestForgottenTopic{Topic: name.Topic, TopicID: id, Partitions: []int32{name.Index}})
	}
	clear(s.changed)
	clear(s.removed)
	if s.epoch == math.MaxInt32 {
		s.epoch = 0
	}
	s.epoch++
	if s.byName {
		return rangeread.ByName{FetchRequest: req}
	}
	return req
}

// continueLocked records the ID and epoch of the source's fetch session. The result is false if the
// response has no content.
func (s *session) continueLocked(resp *kmsg.FetchResponse) (bool, error) {
	err := kerr.ErrorForCode(resp.ErrorCode)
	if errors.Is(err, kerr.FetchSessionIDNotFound) || errors.Is(err, kerr.InvalidFetchSessionEpoch) {
		s.id, s.epoch = 0, 0
		return false, nil
	}
	if s.id = resp.SessionID; s.id == 0 {
		s.epoch = 0
	}
	return err == nil, err
}

// appendAll appends the responses in their order.
func (s *session) appendAll(ctx context.Context, responses <-chan []piece) {
	var uncommitted [][]piece
	for pieces := range responses {
		for i := range pieces {
			p := &pieces[i]
			err := contain.Do(func() error { return p.feed().AppendAged(p.CompactedRange, producerAges(p.Batches, s.f.now())) })
			s.settle(p, len(p.Batches), err)
			p.Batches = nil
		}
		if uncommitted = append(uncommitted, pieces); len(uncommitted) > uncommittedMax {
			deadline := s.f.now().Add(commitMax)
			for i := range uncommitted[0] {
				if p := &uncommitted[0][i]; p.Next <= p.LogEnd() {
					s.settle(p, 0, p.feed().Await(ctx, p.Next, deadline))
				}
			}
			uncommitted = uncommitted[1:]
		}
	}
}

func (s *session) settle(p *piece, appended int, err error) {
	f := s.f
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err == nil:
		f.mu.bytes += int64(appended)
		p.fails = 0
	case p.liveLocked():
		f.failLocked(p.partition, fmt.Errorf("store offsets %d to %d: %w", p.From, p.Next-1, err))
	}
}

// arrived is the part of a response for one partition.
type arrived struct {
	*kmsg.FetchResponseTopicPartition
	id        kafka.TopicID
	topic     string
	batches   []byte // only complete batches, all in message format 2
	converted int
	err       error
}

// receive returns the pieces that a response adds to the logs, and the size of its records.
func (s *session) receive(resp *kmsg.FetchResponse, began time.Time) (pieces []piece, size int, err error) {
	f := s.f
	var all []arrived
	for i := range resp.Topics {
		t := &resp.Topics[i]
		for j := range t.Partitions {
			a := arrived{FetchResponseTopicPartition: &t.Partitions[j], id: t.TopicID, topic: t.Topic}
			if a.err = kerr.ErrorForCode(a.ErrorCode); a.err == nil {
				a.err = contain.Do(func() (err error) {
					a.batches, a.converted, err = source.WholeBatches(f.s.Codecs, a.RecordBatches)
					return err
				})
			}
			all, size = append(all, a), size+len(a.RecordBatches)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if ok, err := s.continueLocked(resp); !ok {
		return nil, 0, err
	}
	for i := range all {
		a := &all[i]
		a.topic = cmp.Or(a.topic, s.names[a.id])
		// Ignore a partition that joined the session while the request was in flight.
		if t := s.known[source.Name{Topic: a.topic, Index: a.Partition}]; t != nil {
			if r, ok := s.receiveLocked(t, a, began); ok {
				pieces = append(pieces, piece{t, r})
			}
		}
	}
	if resp.ThrottleMillis == 0 { // beyond its quota, a client gets no records
		if s.answered = began; size == 0 {
			pieces = append(pieces, s.passGapsLocked(began)...)
		}
	}
	return pieces, size, nil
}

// passGapsLocked is called after a response without any records, although it had room for a batch.
// Older releases of Kafka can compact away a log's last batch (KAFKA-17076), which leaves no record
// below the high watermark. Normally the next record closes such a gap. A cutover cannot wait for
// one, so while a cutover waits for a topic's last records (LinkDraining), the log skips to the
// source's end; the cutover's verification reads that range again.
func (s *session) passGapsLocked(now time.Time) (pieces []piece) {
	for name, t := range s.behind {
		if linked := s.f.s.Store.Image().LinkedTopic(t.topic.ID); linked == nil || linked.State != metadata.LinkDraining {
			continue
		}
		if t.empty++; t.empty < gapResponses {
			continue
		}
		if report := t.checkPause(now); report != nil {
			s.f.reportLocked(t.partition, report)
			continue
		}
		pieces = append(pieces, piece{t, log.CompactedRange{From: t.end, Next: t.sourceEnd, Compacted: t.sourceEnd}})
		t.end, t.last, s.changed[name] = t.sourceEnd, nil, t
		delete(s.behind, name)
	}
	return pieces
}

func (s *session) receiveLocked(t *fetchState, a *arrived, began time.Time) (r log.CompactedRange, ok bool) {
	f, p := s.f, t.partition
	// Tolerate one NOT_LEADER_OR_FOLLOWER. A chronik source returns it once to make clients refresh
	// their metadata after a topic has got partitions. The leader epoch in the fetch makes a retry
	// safe.
	if t.doubted = !t.doubted && t.sourceEpoch >= 0 && errors.Is(a.err, kerr.NotLeaderForPartition); t.doubted {
		return r, false
	}
	if a.err != nil {
		p.outside = errors.Is(a.err, kerr.OffsetOutOfRange)
		f.failLocked(p, fmt.Errorf("fetch offset %d from the source: %w", t.offset(), a.err))
		return r, false
	}
	p.synced, p.waits, p.fresh = p.syncedLocked(), "", false
	p.sourceStart, p.sourceStable, p.sourceEnd = kafka.Offset(a.LogStartOffset), kafka.Offset(a.LastStableOffset), kafka.Offset(a.HighWatermark)
	if t.mustBegin(a.batches) {
		if p.beginAt != kafka.NoOffset {
			f.releaseLocked(p)
		}
		return r, false
	}
	before := t.offset()
	var report *metadata.LinkReport
	if err := contain.Run(func() { r, report = t.take(a.batches, began) }); err != nil {
		f.failLocked(p, fmt.Errorf("copy offset %d from the source: %w", before, err)) // discards t
		return r, false
	}
	if report != nil {
		f.reportLocked(p, report)
		return r, false
	}
	if t.offset() != before {
		s.changed[t.name], t.empty = t, 0
	}
	if delete(s.behind, t.name); t.end < p.sourceEnd && t.Config().CleanupPolicy.Compact {
		s.behind[t.name] = t
	}
	p.bytes, p.offsets, p.converted = p.bytes+int64(len(r.Batches)), p.offsets+int64(r.Next-r.From), p.converted+int64(a.converted)
	if t.last != nil {
		return r, false
	}
	if p.sourceStart > 0 && p.sourceStart > p.LogStart() && !ownRetention(f.link) {
		p.trimTo = p.sourceStart
		chans.Signal(f.wake)
	}
	if t.end >= p.mark.end {
		p.synced, p.mark.end, p.mark.at = target.Later(p.synced, p.mark.at), p.sourceEnd, began
	}
	if len(r.Batches) == 0 {
		p.fails = 0
	}
	return r, r.Next > r.From
}

// ownRetention reports whether the link's topics keep records that the source has deleted.
func ownRetention(l *metadata.Link) bool {
	return l.TopicConfig["retention.ms"] != "" || l.TopicConfig["retention.bytes"] != ""
}

// mustBegin reports whether the local log's start must first be raised to the offset at which
// copying begins, because a log that began with a gap could not be uploaded. It sets beginAt once
// that offset is known: the first batch may begin below the link's configured start.
func (t *fetchState) mustBegin(batches []byte) bool {
	start := t.state.Start
	if start == 0 || t.end > start {
		return false
	}
	if len(batches) > 0 {
		start = max(t.end, min(start, record.Batch(batches).BaseOffset()))
	} else if t.sourceEnd > start {
		return true // the response had no room for the first batch
	}
	if t.end == start && t.LocalStart() == start {
		return false
	}
	t.beginAt = start
	return true
}

// take returns the batches that continue the log, and advances t.end. It fills in missing leader
// epochs.
func (t *fetchState) take(batches []byte, now time.Time) (log.CompactedRange, *metadata.LinkReport) {
	r, epoch, cleaned := log.CompactedRange{From: t.end, Next: t.end}, t.lastEpoch, false
	var timestamp int64
	for rest := batches; len(rest) > 0; {
		b := record.Batch(rest[:record.Batch(rest).Size()])
		if t.last != nil && b.NextOffset() >= t.end {
			if how := t.compare(b); how != "" {
				return r, t.differs(t.end-1, how)
			}
			t.last = nil
		}
		switch {
		case b.NextOffset() <= r.From && r.Batches == nil: // the log already has the batch
			rest = rest[len(b):]
			continue
		case b.BaseOffset() < r.Next && b.Count() == 0 && r.Batches == nil: // an empty batch that spans compacted offsets
			r.Next, cleaned, rest = b.NextOffset(), true, rest[len(b):]
			continue
		case b.BaseOffset() < r.Next:
			return r, t.differs(r.Next, fmt.Sprintf("its batch begins at offset %d", b.BaseOffset()))
		case b.LeaderEpoch() < 0:
			b.SetLeaderEpoch(max(epoch, 0))
		case b.LeaderEpoch() < epoch:
			return r, t.differs(b.BaseOffset(), fmt.Sprintf("its leader epoch falls from %d to %d", epoch, b.LeaderEpoch()))
		case b.LeaderEpoch() >= t.epoch:
			return r, &metadata.LinkReport{SourceEpoch: new(b.LeaderEpoch())}
		}
		if r.Batches == nil {
			r.Batches = rest
		}
		compacted := b.Count() <= b.LastOffsetDelta() && (b.Count() == 0 || !t.Config().HasShortenedBatches())
		cleaned = cleaned || b.BaseOffset() > r.Next || compacted
		r.Next, epoch, timestamp, rest = b.NextOffset(), b.LeaderEpoch(), b.MaxTimestamp(), rest[len(b):]
	}
	if cleaned {
		if report := t.checkPause(now); report != nil {
			return r, report
		}
		r.Compacted = r.Next // whatever the policy is now, the source may have had another one
	}
	if t.end, t.lastEpoch = r.Next, epoch; r.Batches != nil {
		t.lastTimestamp = timestamp
	}
	return r, nil
}

// compare returns how the source's batch at the log's last offset differs from the local one, or
// "". Each side compacts on its own, which either removes a batch or keeps its offsets and
// producer. A chronik source leaves out batches without records.
func (t *fetchState) compare(b record.Batch) string {
	own, removed := t.last, b.BaseOffset() >= t.end || b.Count() == 0
	switch {
	case removed && (own.Count() == 0 || t.Config().CleanupPolicy.Compact):
		return ""
	case b.NextOffset() != t.end:
		return fmt.Sprintf("its batch has offsets %d to %d", b.BaseOffset(), b.LastOffset())
	case b.ProducerID() != own.ProducerID() || b.BaseSequence() != own.BaseSequence():
		return "its batch is from another producer"
	case b.LeaderEpoch() >= 0 && b.LeaderEpoch() != own.LeaderEpoch():
		return fmt.Sprintf("its batch has leader epoch %d instead of %d", b.LeaderEpoch(), own.LeaderEpoch())
	case b.CRC() != own.CRC() && !t.Config().CleanupPolicy.Compact:
		return "its batch has another checksum"
	}
	return ""
}

// checkPause is called when the source has compacted records that this log does not have yet. It
// stops the partition if tombstones may have been missed.
//
// Suppose that delete.retention.ms is one day, and the link was paused for two. A key that this log
// has was deleted at the source during the pause, and compaction has since removed the tombstone.
// The copy would keep the key forever; a removed marker would likewise leave a transaction open.
// Anything written after the time t.synced stays for delete.retention.ms, so a shorter lag is safe.
//
// Thanks to this check, the log has every tombstone that applies to its records, so its replicas
// need no log.CompactedRange.Deletes.
func (t *fetchState) checkPause(now time.Time) *metadata.LinkReport {
	c, behind := t.Config(), now.Sub(t.synced)
	if !c.CleanupPolicy.Compact || behind.Milliseconds() <= c.DeleteRetentionMillis || t.end < t.state.AcceptedTo ||
		t.end <= max(t.LocalStart(), t.state.Start) {
		return nil
	}
	return t.stop(metadata.StopCompacted, t.end, t.sourceEnd, "the copy was behind for %s, longer than delete.retention.ms, and the source has "+
		"compacted offsets from %d on, so that deletions may be missing; copy the topic anew with `chronik link resume %s --recopy`",
		behind.Round(time.Second), t.end, t.name.Topic)
}
