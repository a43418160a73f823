package feed

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/remote/link/source"
	"chronik/internal/storage/log"
)

const (
	// fetchWait is how long the source holds a fetch without records. New partitions wait for it.
	fetchWait = 500 * time.Millisecond
	// The size of a fetch response is linkBytes divided by the link's sessions on this node, within
	// the next two bounds. A session holds at most three responses.
	linkBytes     = 32 << 20
	fetchBytesMin = 64 << 10
	fetchBytesMax = 8 << 20
	// uncommittedMax is how many responses a session may append before its replicas have committed
	// the first.
	uncommittedMax = 4
	// commitMax is how long a session waits for replicas before it gives their partitions back.
	commitMax = 5 * time.Second
	// gapResponses is the number of empty responses after which a gap at the end of a log is
	// assumed.
	gapResponses = 10
)

type CompactedRange = log.CompactedRange

// session fetches from one broker of the source, in a fetch session (KIP-227): requests and
// responses name only the partitions that have changed. One goroutine fetches while a second one
// appends the previous response. The fields from states on are guarded by fetcher.mu.
type session struct {
	f      *Fetcher
	source *source.Client
	broker kafka.BrokerID

	states  map[source.Name]*fetchState
	names   map[kafka.TopicID]string
	changed map[source.Name]*fetchState   // since the last request
	removed map[source.Name]kafka.TopicID // likewise
	known   map[source.Name]*fetchState   // for which the source has an offset
	behind  map[source.Name]*fetchState   // compacted, and below the source's end
	id      int32                         // 0 if the source has no session
	epoch   int32                         // of the next request
	byName  bool                          // a topic has no ID
	// answered is the start time of the last request that got a response.
	answered time.Time
}

// piece has the batches that one response adds to a partition.
type piece struct {
	*fetchState
	CompactedRange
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
		s.epoch = 0 // the source would be silent about a partition that it has described before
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

// run fetches until the session has no partitions. An error of the whole session releases all of
// them.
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
		resp, err := s.source.Broker(int(s.broker)).Request(ctx, req)
		var pieces []piece
		var size int
		if err == nil {
			pieces, size, err = s.receive(resp.(*kmsg.FetchResponse), began)
		}
		f.mu.Lock()
		rate := f.mu.rate
		if err != nil {
			for _, t := range s.states {
				f.failLocked(t.partition, fmt.Errorf("fetch from broker %d of the source: %w", s.broker, err))
			}
		}
		f.mu.Unlock()
		if len(pieces) > 0 {
			responses <- pieces
		}
		f.limiter.Reserve(f.now(), rate, float64(size))
		pause := f.limiter.Delay(f.now(), rate)
		if size == 0 && err == nil { // for sources that do not wait
			pause = max(pause, passPause-f.now().Sub(began))
		}
		if pause > 0 {
			clock.Sleep(ctx, f.s.Clock, pause)
		}
	}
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
	size := float64(linkBytes / len(f.mu.sessions))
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

// continueLocked notes the source's session. The result is false if the response has no content.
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
			s.settle(p, len(p.Batches), p.feed().Append(p.CompactedRange))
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
