package wire

import (
	"encoding/binary"
	"errors"
)

// Header is a request header. ClientID and Body are parts of the frame.
type Header struct {
	Key           int16
	Version       int16
	CorrelationID int32
	ClientID      []byte // nil for null
	Body          []byte
}

// Errors of ParseHeader.
var (
	ErrShortHeader = errors.New("frame ends inside the request header")
	ErrHeaderTags  = errors.New("request header has too many tagged fields")
)

// maxHeaderTags bounds the tagged fields of a request header. Kafka defines none.
const maxHeaderTags = 64

const (
	apiVersionsKey = 18
	// MinHeader is the size of key, version and correlation ID, which all request headers have, in
	// bytes.
	MinHeader = 8
)

// ParseHeader parses a request header without allocating memory. If it returns an error, the fields
// that could be parsed are set.
//
// It supports header versions 1 and 2 (with tagged fields). The client ID is never compact
// (KIP-511). Only ControlledShutdown version 0, which is not supported, has header version 0.
func ParseHeader(frame []byte) (Header, error) {
	if len(frame) < MinHeader {
		return Header{}, ErrShortHeader
	}
	h := Header{
		Key:           int16(binary.BigEndian.Uint16(frame)),
		Version:       int16(binary.BigEndian.Uint16(frame[2:])),
		CorrelationID: int32(binary.BigEndian.Uint32(frame[4:])),
	}
	w := walker{buf: frame, pos: MinHeader, maxTags: maxHeaderTags, maxDecoded: 1 << 20}
	n, ok := w.length(2)
	if !ok || n > w.left() {
		return h, ErrShortHeader
	}
	if n >= 0 {
		h.ClientID = frame[w.pos : w.pos+int(n) : w.pos+int(n)]
		w.pos += int(n)
	}
	if Flexible(h.Key, h.Version) && !w.tagSection(nil) {
		return h, ErrHeaderTags
	}
	h.Body = frame[w.pos:]
	return h, nil
}
