package kafkaapi

import (
	"encoding/binary"
	"sync"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/base/wire"
	"chronik/internal/cluster/replica"
)

// fetchResponse is a Fetch response to be encoded.
type fetchResponse struct {
	version   int16
	code      int16
	sessionID int32
	entries   []fetchEntry
	nodes     []nodeEndpoint // endpoints of the hinted leaders (KIP-951)

	errorCodes []int16 // those that encode has written
}

// nodeEndpoint is a broker's address for the client's listener.
type nodeEndpoint struct {
	id   kafka.BrokerID
	host string
	port int32
	rack *string
}

// encode writes everything but the records into one buffer. Records become file sections, which go
// from the page cache to the socket; records without a file are copied. Releasing the payload
// releases the records and returns the entries and the buffer to their pools.
func (r *fetchResponse) encode(entriesOf *fetchEntries, buffers *wire.Buffers) (*wire.Payload, error) {
	groups := r.groups()
	buffer := buffers.Get(r.bufferBytes(groups))
	w := payloadWriter{buf: buffer.B}
	flexible := r.version >= 12
	w.int32(0) // throttle time
	if r.version >= 7 {
		w.int16(r.code)
		r.errorCodes = appendError(r.errorCodes, r.code)
		w.int32(r.sessionID)
	}
	w.arrayLen(flexible, len(groups))
	for _, g := range groups {
		first := &r.entries[g.entries[0]]
		if r.version >= 13 {
			w.buf = append(w.buf, first.key.id[:]...)
		} else {
			w.string(flexible, first.key.name)
		}
		w.arrayLen(flexible, len(g.entries))
		for _, i := range g.entries {
			if err := r.encodePartition(&w, &r.entries[i]); err != nil {
				return nil, err
			}
		}
		w.noTags(flexible)
	}
	if flexible {
		r.encodeNodes(&w)
	}
	p := &wire.Payload{Parts: w.finish()}
	entries := r.entries
	p.Release = func() {
		releaseRecords(entries)
		entriesOf.put(entries)
		buffers.Free(buffer)
	}
	return p, nil
}

// bufferBytes estimates the size of the response's buffer. With small batches from a thousand
// partitions, growing the buffer step by step would cost more than filling it.
func (r *fetchResponse) bufferBytes(groups []topicGroup) int {
	const fieldBytes = 48 // the usual fields of a response, a topic or a partition
	n := fieldBytes
	for _, g := range groups {
		n += fieldBytes + len(r.entries[g.entries[0]].key.name)
		for _, i := range g.entries {
			n += fieldBytes
			if e := &r.entries[i]; !sentInPlace(&e.records) {
				n += e.size
			}
		}
	}
	return n
}

// fetchEntries is a pool of slices: a consumer may fetch ten thousand partitions with every poll.
type fetchEntries struct{ pool sync.Pool }

func (p *fetchEntries) get() []fetchEntry {
	if s, ok := p.pool.Get().(*[]fetchEntry); ok {
		return *s
	}
	return nil
}

// put returns entries to the pool. They must no longer be in use.
func (p *fetchEntries) put(s []fetchEntry) {
	if cap(s) == 0 {
		return
	}
	clear(s)
	s = s[:0]
	p.pool.Put(&s)
}

func releaseRecords(entries []fetchEntry) {
	for i := range entries {
		entries[i].records.Release()
	}
}

// topicGroup has the indexes of the fetched partitions that a Fetch response lists under one topic.
type topicGroup struct{ entries []int }

// groups groups consecutive entries of the same topic: first the entries that were read, then the
// refused entries. Entries without changes for the session are omitted.
func (r *fetchResponse) groups() []topicGroup {
	order := make([]int, 0, min(len(r.entries), 64))
	for _, refused := range [...]bool{false, true} {
		for i := range r.entries {
			if e := &r.entries[i]; e.refused == refused && !e.unchanged {
				order = append(order, i)
			}
		}
	}
	var groups []topicGroup
	for start := 0; start < len(order); {
		k := r.entries[order[start]].key
		end := start + 1
		for end < len(order) && r.entries[order[end]].key.id == k.id && r.entries[order[end]].key.name == k.name {
			end++
		}
		groups = append(groups, topicGroup{order[start:end]})
		start = end
	}
	return groups
}

func (r *fetchResponse) encodePartition(w *payloadWriter, e *fetchEntry) error {
	flexible := r.version >= 12
	w.int32(e.key.partition)
	code := r.codeFor(e)
	w.int16(code)
	if code != 0 {
		r.errorCodes = append(r.errorCodes, code)
	}
	w.int64(int64(e.highWatermark))
	w.int64(int64(e.lastStable))
	if r.version >= 5 {
		w.int64(int64(e.logStart))
	}
	if e.withAborted {
		w.arrayLen(flexible, len(e.aborted))
	} else {
		w.arrayLen(flexible, -1)
	}
	for i := range e.aborted {
		w.int64(int64(e.aborted[i].ProducerID))
		w.int64(int64(e.aborted[i].FirstOffset))
		w.noTags(flexible)
	}
	if r.version >= 11 {
		w.int32(int32(e.readReplica))
	}
	w.arrayLen(flexible, e.size)
	if e.size > 0 && e.sections == nil {
		if err := w.records(&e.records); err != nil {
			return err
		}
	}
	for _, s := range e.sections {
		part := e.records.Section(s.Position, s.Length)
		if err := w.records(&part); err != nil {
			return err
		}
	}
	if flexible {
		r.encodePartitionTags(w, e)
	}
	return nil
}

// codeFor returns the entry's error code for the request's version: KAFKA_STORAGE_ERROR exists from
// version 6.
func (r *fetchResponse) codeFor(e *fetchEntry) int16 {
	if r.version < 6 && e.code == kafka.ErrKafkaStorageError.Code {
		return kafka.ErrNotLeaderOrFollower.Code
	}
	return e.code
}

func (r *fetchResponse) encodePartitionTags(w *payloadWriter, e *fetchEntry) {
	tags := uint64(0)
	if e.diverging != nil {
		tags++
	}
	hint := e.leaderHint != kafka.NoLeader || e.leaderEpoch != kafka.NoLeaderEpoch
	if hint {
		tags++
	}
	w.uvarint(tags)
	if e.diverging != nil {
		w.uvarint(0)  // tag
		w.uvarint(13) // size: epoch, end offset, no tags
		w.int32(int32(e.diverging.Epoch))
		w.int64(int64(e.diverging.Offset))
		w.uvarint(0)
	}
	if hint {
		w.uvarint(1)
		w.uvarint(9) // size: leader, epoch, no tags
		w.int32(int32(e.leaderHint))
		w.int32(int32(e.leaderEpoch))
		w.uvarint(0)
	}
}

func (r *fetchResponse) encodeNodes(w *payloadWriter) {
	if r.version < 16 || len(r.nodes) == 0 {
		w.uvarint(0)
		return
	}
	var b payloadWriter
	b.nodes(r.nodes)
	w.uvarint(1) // one tagged field
	w.uvarint(0) // tag
	w.uvarint(uint64(len(b.buf)))
	w.buf = append(w.buf, b.buf...)
}

// payloadWriter collects a payload: one buffer, and the file sections between its parts.
type payloadWriter struct {
	buf      []byte
	sections []section
}

type section struct {
	at       int    // position in buf
	bytes    []byte // in memory; nil for a range of a file
	file     vfs.File
	position int64
	length   int64
}

func (w *payloadWriter) int16(v int16)    { w.buf = binary.BigEndian.AppendUint16(w.buf, uint16(v)) }
func (w *payloadWriter) int32(v int32)    { w.buf = binary.BigEndian.AppendUint32(w.buf, uint32(v)) }
func (w *payloadWriter) int64(v int64)    { w.buf = binary.BigEndian.AppendUint64(w.buf, uint64(v)) }
func (w *payloadWriter) uvarint(v uint64) { w.buf = binary.AppendUvarint(w.buf, v) }

// arrayLen writes the length of an array, -1 for null.
func (w *payloadWriter) arrayLen(flexible bool, n int) {
	if flexible {
		w.uvarint(uint64(n + 1))
	} else {
		w.int32(int32(n))
	}
}

func (w *payloadWriter) string(flexible bool, s string) {
	if flexible {
		w.uvarint(uint64(len(s) + 1))
	} else {
		w.int16(int16(len(s)))
	}
	w.buf = append(w.buf, s...)
}

// nullableString, error and nodes write the encoding of flexible versions only.
func (w *payloadWriter) nullableString(s *string) {
	if s == nil {
		w.uvarint(0)
	} else {
		w.string(true, *s)
	}
}

func (w *payloadWriter) error(err error) {
	w.int16(kafka.CodeOf(err))
	w.nullableString(kafka.Message(err))
}

func (w *payloadWriter) nodes(nodes []nodeEndpoint) {
	w.arrayLen(true, len(nodes))
	for _, n := range nodes {
		w.int32(int32(n.id))
		w.string(true, n.host)
		w.int32(n.port)
		w.nullableString(n.rack)
		w.noTags(true)
	}
}

func (w *payloadWriter) noTags(flexible bool) {
	if flexible {
		w.uvarint(0)
	}
}

// copiedMax is the size at which records in memory are sent in place instead of being copied into
// the response.
const copiedMax = 64 << 10

// copiedChunks is the size up to which records in a log's chunks are copied into the response.
// Small parts from chunks and from files in turn would take a packet each.
const copiedChunks = 16 << 10

// sentInPlace reports whether records become a section, instead of being copied into the buffer.
func sentInPlace(r *replica.Records) bool {
	if file, position, length := r.File(); length > 0 {
		part := wire.Section(file, position, length)
		return part.File != nil && (part.Lender == nil || length > copiedChunks)
	}
	return r.Len() >= copiedMax
}

func (w *payloadWriter) records(r *replica.Records) (err error) {
	if !sentInPlace(r) {
		w.buf, err = r.AppendTo(w.buf)
		return err
	}
	file, position, length := r.File()
	w.sections = append(w.sections, section{at: len(w.buf), bytes: r.Bytes(), file: file, position: position, length: length})
	return nil
}

// finish builds the payload by splitting the buffer where the file sections belong.
func (w *payloadWriter) finish() []wire.Part {
	parts := make([]wire.Part, 0, 2*len(w.sections)+1)
	from := 0
	for _, s := range w.sections {
		if s.at > from {
			parts = append(parts, wire.Part{Bytes: w.buf[from:s.at:s.at]})
		}
		if s.bytes != nil {
			parts = append(parts, wire.Part{Bytes: s.bytes})
		} else {
			parts = append(parts, wire.Section(s.file, s.position, s.length))
		}
		from = s.at
	}
	if from < len(w.buf) {
		parts = append(parts, wire.Part{Bytes: w.buf[from:]})
	}
	return parts
}
