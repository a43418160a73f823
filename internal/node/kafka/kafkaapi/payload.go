package kafkaapi

import (
	"encoding/binary"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/base/wire"
	"chronik/internal/cluster/replica"
)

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

// nullableString, error and nodes are for flexible versions.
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

func (w *payloadWriter) records(r *replica.Records) (err error) {
	if file, position, length := r.File(); length > 0 && file.OSFile() != nil {
		w.sections = append(w.sections, section{at: len(w.buf), file: file, position: position, length: length})
		return nil
	}
	if b := r.Bytes(); len(b) >= copiedMax {
		w.sections = append(w.sections, section{at: len(w.buf), bytes: b})
		return nil
	}
	w.buf, err = r.AppendTo(w.buf)
	return err
}

// finish splits the buffer at the sections.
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
			parts = append(parts, wire.Part{File: s.file.OSFile(), Off: s.position, Len: s.length})
		}
		from = s.at
	}
	if from < len(w.buf) {
		parts = append(parts, wire.Part{Bytes: w.buf[from:]})
	}
	return parts
}
