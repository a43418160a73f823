package kafkaapi

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

// fetch (key 1).
//
//	4   isolation level, aborted transactions
//	5   log start offset
//	7   sessions (KIP-227)
//	9   current leader epoch (KIP-320)
//	10  zstd
//	11  rack, preferred read replica (KIP-392, see read_replica.go); followers serve these versions
//	12  flexible; last fetched epoch, diverging epoch
//	13  topic IDs (KIP-516)
//	15  replica state instead of replica ID (KIP-903)
//	16  endpoints of the hinted leaders (KIP-951)
//	17  directory ID of a follower (KIP-853)
//	18  high watermark of a follower (KIP-1166)
//
// The request runs on the write side: the requests of a session must run in order, and waiting for
// data must not block the connection's read side.
func (h *Handlers) fetch(_ context.Context, r *Request) Reply {
	m := r.Body.(*kmsg.FetchRequest)
	return func(ctx context.Context) Response {
		req, err := newFetchRequest(m, h.fetchEntries.get())
		req.principal = r.access.principal
		req.roles = r.access.roles
		f := &fetch{h: h, request: r, conn: r.Conn, access: &r.access, req: req, config: h.Config.Load(), worked: r.Worked}
		f.tellsPending = r.TellsPending
		if err != nil {
			return f.encode(kafka.CodeOf(err), noSession)
		}
		var response Response
		if err := contain.Run(func() { response = f.run(ctx, r.Fetchable) }); err != nil {
			releaseRecords(f.entries) // or their segments would stay open
			panic(err)
		}
		return response
	}
}

// fetch is the state of one Fetch request.
type fetch struct {
	h        *Handlers
	request  *Request
	conn     *Conn
	access   *access
	req      *fetchRequest
	config   *config.Config
	began    time.Time
	session  *fetchSession // the session of an incremental fetch
	create   bool          // a session was requested
	entries  []fetchEntry
	sleeping sleeping // the rest of the session
	nodes    []nodeEndpoint
	readers  readReplicas // replicas in the client's rack
	barrier  barrierOnce
	worked   *time.Duration  // accumulates the request's working time without waits; may be nil
	wake     chan<- struct{} // signalled when there may be more to read; nil before the fetch waits

	tellsPending bool // copied from Request.TellsPending
	sendsBack    bool // see sendBackPause
	skipsIdle    bool // a read keeps the results of idle partitions that have not changed
}

func (f *fetch) run(ctx context.Context, fetchable func(maxBytes int) int) Response {
	if err := f.begin(); err != nil {
		return f.encode(kafka.CodeOf(err), noSession)
	}
	if fetchable != nil {
		if f.req.maxBytes = fetchable(max(1, f.req.maxBytes)); f.req.maxBytes == 0 {
			return f.throttled()
		}
	}
	f.readers = f.h.readReplicas(f.conn, f.req)
	f.began = f.h.Clock.Now()
	f.resolve(f.entries)
	if !f.read(ctx) || (f.sendsBack && !clock.Sleep(ctx, f.h.Clock, sendBackPause)) {
		releaseRecords(f.entries)
		return Response{Close: true}
	}
	f.hints()
	f.hideEmptyEnd()
	for i := 0; f.tellsPending && i < len(f.entries); i++ {
		if e := &f.entries[i]; e.pending && e.code == 0 {
			e.fail(kafka.ErrRequestTimedOut)
		}
	}
	switch {
	case f.session != nil:
		if err := f.session.finish(f.req, f.entries, f.began, f.h.Clock.Now()); err != nil {
			releaseRecords(f.entries)
			f.entries = nil
			return f.encode(kafka.CodeOf(err), f.session.id)
		}
		return f.encode(0, f.session.id)
	case f.create:
		return f.encode(0, f.h.fetchSessions.create(f.req, f.entries, f.sessionLimits(), f.h.Clock.Now()))
	}
	return f.encode(0, noSession)
}

// throttled returns the response to a client that has exceeded its quota. As in Apache Kafka, it is
// empty, and creates no session.
func (f *fetch) throttled() Response {
	id := int32(noSession)
	if f.session != nil {
		id = f.session.id
	}
	f.h.fetchEntries.put(f.entries)
	f.entries = nil
	return f.encode(0, id)
}

// work adds the time since began to the time that counts against the client's request quota, unless
// began is zero.
func (f *fetch) work(began time.Time) {
	if !began.IsZero() {
		*f.worked += f.h.Clock.Now().Sub(began)
	}
}

func (f *fetch) workBegins() (now time.Time) {
	if f.worked != nil {
		now = f.h.Clock.Now()
	}
	return now
}

func (f *fetch) sessionLimits() sessionLimits {
	return sessionLimits{f.config.FetchSessionsMax, f.config.FetchSessionPartitionsMax}
}

// begin determines the partitions to read: the request's partitions, or the partitions of the
// request's session.
func (f *fetch) begin() error {
	switch f.req.sessionEpoch {
	case initialSessionEpoch, finalSessionEpoch:
		if f.req.sessionID != noSession {
			f.h.fetchSessions.drop(f.req.sessionID, f.req.principal)
		}
		f.create = f.req.sessionEpoch == initialSessionEpoch
		f.entries = f.req.entries
		return nil
	}
	f.entries = f.h.fetchEntries.get()
	f.req.basis = f.basis()
	s, err := f.h.fetchSessions.resume(f.req, f.sessionLimits(), f.h.Clock.Now(), f.addEntry)
	if s == nil && err == nil { // the session is empty and was closed
		f.entries = f.req.entries
	} else {
		f.h.fetchEntries.put(f.req.entries)
	}
	f.session = s
	return err
}

// resolve looks up the partitions of entries.
func (f *fetch) resolve(entries []fetchEntry) {
	image := f.h.Store.Image()
	for i := range entries {
		e := &entries[i]
		if !e.allowed(image, f.req.topicIDs, f.access) {
			e.refuse(kafka.ErrTopicAuthorizationFailed)
			continue
		}
		id, err := e.resolve(image, f.req.topicIDs, f.began)
		// The topic exists, under another ID, so do not mark the entry as refused.
		if kafka.CodeOf(err) == kafka.ErrInconsistentTopicID.Code {
			e.partition, e.refused = nil, false
			e.fail(err)
			continue
		}
		if err != nil {
			e.refuse(err)
			continue
		}
		e.refused = false
		e.clear()
		if e.partition, err = f.h.Replicas.Partition(id); err != nil {
			e.fail(err)
		}
	}
}

// maybeStale reports whether an error may disappear once this node has applied all committed
// metadata. That includes OFFSET_OUT_OF_RANGE: a leader that has been replaced without knowing it
// lacks the newest offsets, and the error would make the consumer skip or repeat records.
func (f *fetch) maybeStale() bool {
	for i := range f.entries {
		e := &f.entries[i]
		if e.code == kafka.ErrOffsetOutOfRange.Code || e.code != 0 && f.h.maybeStale(e.code, e.topic, e.key.partition) {
			return true
		}
	}
	return false
}

// catchUp waits until this node's metadata are current, and reads again before unknown topics and
// offsets are reported. If that wait fails, they are reported as NOT_LEADER_OR_FOLLOWER, on which
// clients refresh their metadata; consumers treat LEADER_NOT_AVAILABLE and similar errors as bugs.
func (f *fetch) catchUp(ctx context.Context, minBytes, maxBytes int) (enough bool) {
	staleErr := f.barrier.wait(ctx, f.h)
	f.resolve(f.entries)
	enough = f.readOnce(minBytes, maxBytes)
	for i := range f.entries {
		if e := &f.entries[i]; staleErr != nil && (unknown(e.code) || e.code == kafka.ErrOffsetOutOfRange.Code) {
			e.code = kafka.ErrNotLeaderOrFollower.Code
		}
	}
	return enough
}

// read reads until there is enough data, an error, or a timeout. It returns false if the connection
// ended.
func (f *fetch) read(ctx context.Context) bool {
	maxBytes := min(f.req.maxBytes, int(f.config.FetchMaxBytes))
	minBytes := min(f.req.minBytes, maxBytes)
	wait := min(f.req.maxWait, f.config.FetchMaxWait)
	enough := f.readOnce(minBytes, maxBytes)
	if f.maybeStale() {
		if enough = f.catchUp(ctx, minBytes, maxBytes); ctx.Err() != nil {
			return false
		}
	}
	if f.pending() { // wait for the bucket regardless of the client's maximum wait, as Kafka does (KIP-1018)
		wait = f.config.RemoteFetchMaxWait
	}
	if enough || wait <= 0 || f.mustReturn() || f.recordsAreOld(wait) {
		return f.giveWay(ctx)
	}
	return f.await(ctx, wait, minBytes, maxBytes)
}

func (f *fetch) readEntry(e *fetchEntry, maxBytes int, first bool) {
	if f.req.replicaID >= 0 { // replicas of chronik do not use this API
		if e.currentLeaderEpoch != kafka.NoLeaderEpoch {
			e.fail(kafka.ErrUnknownLeaderEpoch)
		} else {
			e.fail(kafka.ErrNotLeaderOrFollower)
		}
		return
	}
	e.changes = e.partition.Changes()
	if id := f.readers.choose(e); id != kafka.NoLeader {
		f.redirect(e, id)
		return
	}
	res, err := e.partition.Fetch(replica.FetchRequest{
		From:             e.from,
		MaxBytes:         maxBytes,
		MinOneBatch:      first,
		Isolation:        f.req.isolation,
		LeaderEpoch:      e.currentLeaderEpoch,
		LastFetchedEpoch: e.lastFetchedEpoch,
		AnyReplica:       f.req.version >= 11,
		InSync:           f.req.rack != "",
		SkipEmpty:        true,
		Wake:             f.wake,
	})
	if err == nil && f.req.version < 12 { // the client may be KafkaJS
		if err = res.AlignAborted(); err != nil {
			res.Records.Release()
		}
	}
	if err != nil {
		e.fail(err)
		switch e.code {
		case kafka.ErrNotLeaderOrFollower.Code:
			f.sendBack(e)
		case kafka.ErrUnknownServerError.Code, kafka.ErrKafkaStorageError.Code, kafka.ErrCorruptMessage.Code:
			if e.from < e.partition.LocalStart() { // package tier logs why the bucket cannot be read
				// Let the fetch wait instead of failing at once: most clients would retry without a
				// pause.
				e.pending = true
				return
			}
			// Limit the logging, because consumers retry forever.
			if suppressed, ok := f.h.fetchFailures.Allow(e.partition.ID(), f.h.Clock.Now()); ok {
				f.h.Logger.Error("fetch failed", "topic", e.topic, "partition", e.key.partition, "offset", e.from, "error", err, "suppressed", suppressed)
			}
		}
		return
	}
	e.highWatermark, e.lastStable, e.logStart = res.HighWatermark, res.LastStable, res.LogStart
	e.diverging, e.aborted = res.Diverging, res.Aborted
	e.withAborted = f.req.isolation == replica.ReadCommitted
	e.setRecords(&res)
	e.full, e.more, e.pending, e.behind = res.Full, res.More, res.Pending, res.Behind
}

// hints adds the current leader and its address to each partition that failed because the client
// asked another node or sent an old leader epoch (KIP-951).
func (f *fetch) hints() {
	if f.req.version < 16 {
		return
	}
	for i := range f.entries {
		e := &f.entries[i]
		if e.code != kafka.ErrNotLeaderOrFollower.Code && e.code != kafka.ErrFencedLeaderEpoch.Code {
			continue
		}
		hint, ok := f.h.leaderHint(f.conn, e.topic, e.key.partition)
		if !ok {
			continue
		}
		e.leaderHint, e.leaderEpoch = hint.node.id, hint.epoch
		f.nodes = addNode(f.nodes, hint.node)
	}
}

func (f *fetch) encode(code int16, sessionID int32) Response {
	defer f.work(f.workBegins())
	entries := f.entries
	if code != 0 {
		entries = nil
	}
	f.count(entries)
	response := fetchResponse{version: f.req.version, code: code, sessionID: sessionID, entries: entries, nodes: f.nodes}
	p, err := response.encode(&f.h.fetchEntries, &f.h.fetchBuffers)
	if err != nil {
		f.h.Logger.Error("closing connection: cannot read records for a fetch", "error", err)
		releaseRecords(f.entries)
		return Response{Close: true}
	}
	return Response{Payload: p, ErrorCodes: response.errorCodes}
}
