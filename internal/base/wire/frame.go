package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"weak"
)

// Frames is the memory for request frames: a limit for all of them, and a pool of buffers.
//
// The limit is divided, so that large frames do not block smaller ones such as heartbeats. Of 320
// MiB, 260 are common to all frames. When those are used up, small frames have another 30 MiB and
// medium frames 20 MiB.
//
// The remaining 10 MiB are for the beginnings of frames that are still arriving. When a frame
// outgrows its beginning, it reserves its whole size at once. If it reserved step by step instead,
// several half-received frames could fill the memory and wait for each other forever.
type Frames struct {
	Buffers
	large     *Budget // for all frames
	medium    *Budget
	small     *Budget
	begun     *Budget // for the beginnings of frames
	mediumMax int64   // the largest medium frame, in bytes

	oversizeMax int64                // see AdmitOversize
	oversize    weak.Pointer[Buffer] // of the last oversize frame; it belongs to the holder of all of large
}

// SmallFrame is the largest frame that counts as small, in bytes.
const SmallFrame = 64 << 10

// NewFrames returns memory for frames of limit bytes in total. The largest frame is
// [Frames.MaxFrame].
func NewFrames(limit int64) *Frames {
	part := limit / 32
	return &Frames{
		large: NewBudget(limit - 6*part), medium: NewBudget(2 * part), small: NewBudget(3 * part), begun: NewBudget(part), mediumMax: part,
	}
}

// Used returns the number of reserved bytes.
func (f *Frames) Used() int64 {
	return f.large.Used() + f.medium.Used() + f.small.Used() + f.begun.Used()
}

// Waiting reports whether a frame waits for memory.
func (f *Frames) Waiting() bool {
	return f.large.Waiting() || f.medium.Waiting() || f.small.Waiting() || f.begun.Waiting()
}

// MaxFrame returns the size of the largest possible frame, in bytes.
func (f *Frames) MaxFrame() int64 { return max(f.large.limit, f.oversizeMax) }

// AdmitOversize admits frames of up to size bytes, even if they exceed the limit. Such a frame
// reserves the whole common part, so that there is one at a time. AdmitOversize must be called
// before the first frame is read.
func (f *Frames) AdmitOversize(size int64) { f.oversizeMax = size }

// oversizeBuffer returns the buffer for an oversize frame. Memory may not suffice for two.
func (f *Frames) oversizeBuffer(size int) *Buffer {
	if b := f.oversize.Value(); b != nil {
		if size <= cap(b.B) {
			return b
		}
		b.B = nil
		runtime.GC()
	}
	b := &Buffer{B: make([]byte, 0, min(int64(size+size/4), f.oversizeMax))}
	f.oversize = weak.Make(b)
	return b
}

// Frame is a request without its length prefix. The caller of FrameReader.Next owns it until
// Release.
type Frame struct {
	Bytes    []byte
	frames   *Frames
	buffer   *Buffer
	from     *Budget
	reserved int64 // bytes of from
	oversize bool  // buffer is Frames.oversize
}

// Oversize reports whether the frame exceeds the limit; see [Frames.AdmitOversize]. Nothing should
// point into such a frame after Release, because the next one may need its memory at once.
func (f *Frame) Oversize() bool { return f.oversize }

// Release releases the frame's memory. Its bytes must not be used afterwards.
func (f *Frame) Release() {
	if f == nil || f.frames == nil {
		return
	}
	if !f.oversize {
		f.frames.Free(f.buffer)
	}
	f.from.Release(f.reserved)
	*f = Frame{}
}

// reserveWhole reserves memory for a whole frame, and releases the reservation for its beginning.
func (f *Frame) reserveWhole(frames *Frames, size int64, done <-chan struct{}) error {
	from := frames.large
	size = min(size, from.limit)
	if !from.TryAcquire(size) {
		switch {
		case size <= SmallFrame:
			from = frames.small
		case size <= frames.mediumMax:
			from = frames.medium
		}
		if err := from.Acquire(size, done); err != nil {
			return err
		}
	}
	if f.from != nil {
		f.from.Release(f.reserved)
	}
	f.frames, f.from, f.reserved = frames, from, size
	return nil
}

// reserveBeginning reserves n bytes for the beginning of a frame.
func (f *Frame) reserveBeginning(frames *Frames, n int64, done <-chan struct{}) error {
	if err := frames.begun.Acquire(n, done); err != nil {
		return err
	}
	f.frames, f.from, f.reserved = frames, frames.begun, n
	return nil
}

// FrameSizeError is returned for an invalid length prefix.
type FrameSizeError struct {
	Size, Limit int32
}

func (e *FrameSizeError) Error() string {
	hint := ""
	switch uint32(e.Size) >> 16 {
	case 0x1603:
		hint = "; the client seems to use TLS on a listener without TLS"
	case 'G'<<8 | 'E', 'P'<<8 | 'O', 'H'<<8 | 'E':
		hint = "; the client seems to use HTTP"
	}
	return fmt.Sprintf("invalid request size of %d bytes (the limit is %d)%s", e.Size, e.Limit, hint)
}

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
