package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"sync/atomic"
	"syscall"
	"weak"
)

// Frames is the memory for request frames: a limit for all of them, and a pool of buffers.
//
// The limit is divided, so that large frames do not block smaller ones such as heartbeats. Of 320
// MiB, 260 are common to all frames. When those are used up, small frames have another 30 MiB and
// medium frames 20 MiB.
//
// The remaining 10 MiB are for the first bytes of frames that are still arriving. When a frame
// outgrows that first buffer, it reserves its whole size at once. If it reserved step by step
// instead, several half-received frames could fill the memory and wait for each other forever.
type Frames struct {
	Buffers
	large     *Budget // the common part, which frames of any size may use
	medium    *Budget
	small     *Budget
	begun     *Budget // the part for the first bytes of frames that are still arriving
	mediumMax int64   // the largest medium frame, in bytes

	oversizeMax int64                // size limit of frames that exceed the budget; see AdmitOversize
	oversize    weak.Pointer[Buffer] // the last oversize frame's buffer; whoever has reserved all of large owns it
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
// reserves all memory that is common to all frames, so only one can exist at a time. AdmitOversize
// must be called before the first frame is read.
func (f *Frames) AdmitOversize(size int64) { f.oversizeMax = size }

// oversizeBuffer returns the buffer for an oversize frame. It reuses the last one if possible,
// because memory may not suffice for two.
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
	reserved int64 // bytes reserved in the Budget that from points to
	oversize bool  // the frame uses the shared buffer Frames.oversize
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

const (
	chunkBytes = 16 << 10 // size of one read, so that small frames need few system calls
	// maxProven is the largest buffer that is allocated before a frame's bytes arrive. The
	// connection must have sent a frame of that size before.
	maxProven = 4 << 20
)

// FrameReader reads frames from a connection. While it waits for a frame on a plain socket, it uses
// no buffer. The buffer of a frame grows with the bytes received, so that a length prefix alone
// allocates no memory.
//
// Next must be called from one goroutine at a time; BytesRead and Partial may be called
// concurrently.
type FrameReader struct {
	conn   net.Conn
	raw    syscall.RawConn // nil if conn is not a plain socket; the reader then uses no chunks
	frames *Frames
	limit  int32

	header  [4]byte
	headerN int
	chunk   *Buffer // holds the bytes read beyond the last frame, in chunk.B[at:]; may be nil
	at      int
	proven  int // size of the largest frame received

	into []byte // destination of the current read
	n    int
	err  error
	read func(fd uintptr) bool
	fill func(fd uintptr) bool

	bytes    atomic.Int64
	progress frameProgress
}

// frameProgress is the progress of a partially received frame.
type frameProgress struct {
	size    atomic.Int64 // size of the frame; 0 unless the reader waits for the client to send the rest
	arrived atomic.Int64 // bytes of the frame that have arrived
}

// NewFrameReader returns a reader for frames of at most limit bytes.
func NewFrameReader(conn net.Conn, frames *Frames, limit int32) *FrameReader {
	r := &FrameReader{conn: conn, frames: frames, limit: limit}
	r.read, r.fill = r.readOnce, r.fillOnce
	if s, ok := conn.(*net.TCPConn); ok {
		if raw, err := s.SyscallConn(); err == nil {
			r.raw = raw
		}
	}
	return r
}

// SetLimit changes the size of the largest frame, in bytes. It must not be called during Next.
func (r *FrameReader) SetLimit(limit int32) { r.limit = limit }

// BytesRead returns the number of bytes received.
func (r *FrameReader) BytesRead() int64 { return r.bytes.Load() }

// Partial returns the size of the frame that the client has sent partially, and the number of its
// bytes that have arrived; 0 if there is none.
func (r *FrameReader) Partial() (size, arrived int64) {
	return r.progress.size.Load(), r.progress.arrived.Load()
}

// Buffered reports whether bytes of the next frame have been received already.
func (r *FrameReader) Buffered() bool { return r.chunk != nil }

// Await waits until the next frame begins to arrive, without reserving memory for it. It returns
// the errors of the connection as Next does.
func (r *FrameReader) Await() error { return r.readHeader() }

// Next reads the next frame into f. It returns io.EOF if the connection ends before a frame,
// io.ErrUnexpectedEOF if it ends inside one, a *[FrameSizeError], [ErrCanceled] if done is closed
// while it waits for memory, or an error of the connection.
func (r *FrameReader) Next(f *Frame, done <-chan struct{}) error {
	if err := r.readHeader(); err != nil {
		return err
	}
	size := int32(binary.BigEndian.Uint32(r.header[:]))
	if size < 0 || size > r.limit || int64(size) > r.frames.MaxFrame() {
		return &FrameSizeError{Size: size, Limit: r.limit}
	}
	if err := r.readBody(f, int(size), done); err != nil {
		f.Release()
		return err
	}
	r.headerN = 0
	r.proven = max(r.proven, int(size))
	return nil
}

// Close releases the reader's buffer. It must not be called during Next.
func (r *FrameReader) Close() { r.dropChunk() }

func (r *FrameReader) dropChunk() {
	r.frames.Free(r.chunk)
	r.chunk, r.at = nil, 0
}

// take copies bytes from the chunk to p and returns their number.
func (r *FrameReader) take(p []byte) int {
	if r.chunk == nil {
		return 0
	}
	n := copy(p, r.chunk.B[r.at:])
	r.at += n
	if r.at == len(r.chunk.B) {
		r.dropChunk()
	}
	return n
}

func (r *FrameReader) readHeader() error {
	for {
		r.headerN += r.take(r.header[r.headerN:])
		if r.headerN == len(r.header) {
			return nil
		}
		var err error
		if r.raw != nil {
			err = r.fillChunk()
		} else {
			var n int
			n, err = r.receive(r.header[r.headerN:])
			r.headerN += n
		}
		if err == io.EOF && r.headerN > 0 {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
	}
}

func (r *FrameReader) readBody(f *Frame, size int, done <-chan struct{}) error {
	have := 0
	if r.chunk != nil {
		have = len(r.chunk.B) - r.at
	}
	room := size // size of the first buffer
	var err error
	if have < size && size > min(r.proven, maxProven) {
		room = min(size, max(have, 512))
		err = f.reserveBeginning(r.frames, int64(room), done)
	} else {
		err = f.reserveWhole(r.frames, int64(size), done)
	}
	if err != nil {
		return err
	}
	f.buffer = r.frames.Get(room)
	n := r.take(f.buffer.B[:room])
	if n < size {
		if err := r.readRest(f, n, room, size, done); err != nil {
			return err
		}
	}
	f.Bytes = f.buffer.B[:size]
	return nil
}

// readRest reads the bytes of a frame after the first n. room is the size of the buffer so far.
func (r *FrameReader) readRest(f *Frame, n, room, size int, done <-chan struct{}) error {
	defer r.progress.size.Store(0)
	r.progress.arrived.Store(int64(n))
	for n < size {
		if n == room {
			var err error
			if room, err = r.grow(f, n, size, done); err != nil {
				return err
			}
		}
		r.progress.size.Store(int64(size))
		got, err := r.receive(f.buffer.B[n:room])
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
		n += got
		r.progress.arrived.Store(int64(n))
	}
	return nil
}

// grow enlarges the buffer of a frame of which n bytes have arrived. The new size is four times n,
// or four times the connection's largest frame so far if that is more. Before the first growth,
// grow reserves memory for the whole frame.
func (r *FrameReader) grow(f *Frame, n, size int, done <-chan struct{}) (room int, err error) {
	room = min(size, 4*max(n, r.proven))
	if f.reserved < int64(size) {
		r.progress.size.Store(0) // while waiting for memory, the reader is not waiting for the client
		if err := f.reserveWhole(r.frames, int64(size), done); err != nil {
			return 0, err
		}
	}
	var larger *Buffer
	if f.oversize = int64(size) > r.frames.large.limit; f.oversize {
		larger, room = r.frames.oversizeBuffer(size), size
	} else {
		larger = r.frames.Get(room)
	}
	copy(larger.B[:n], f.buffer.B[:n])
	r.frames.Free(f.buffer)
	f.buffer = larger
	return room, nil
}

// receive reads at least one byte into p.
func (r *FrameReader) receive(p []byte) (int, error) {
	if r.raw == nil {
		n, err := r.conn.Read(p)
		r.bytes.Add(int64(n))
		if n > 0 {
			err = nil
		}
		return n, err
	}
	r.into = p
	err := r.raw.Read(r.read)
	r.into = nil
	if err == nil {
		err = r.err
	}
	if err != nil {
		return 0, err
	}
	r.bytes.Add(int64(r.n))
	return r.n, nil
}

// fillChunk waits until the socket is readable, and then allocates the chunk.
func (r *FrameReader) fillChunk() error {
	if err := r.raw.Read(r.fill); err != nil {
		return err
	}
	if r.err != nil {
		return r.err
	}
	r.bytes.Add(int64(r.n))
	return nil
}

func (r *FrameReader) fillOnce(fd uintptr) bool {
	b := r.frames.Get(chunkBytes)
	r.into = b.B[:chunkBytes]
	readable := r.readOnce(fd)
	r.into = nil
	if !readable || r.err != nil {
		r.frames.Free(b)
		return readable
	}
	b.B = b.B[:r.n]
	r.chunk, r.at = b, 0
	return true
}

func (r *FrameReader) readOnce(fd uintptr) bool {
	for {
		n, err := ReadNow(fd, r.into)
		switch {
		case err == syscall.EINTR:
			continue
		case err == syscall.EAGAIN:
			return false
		case err != nil:
			r.n, r.err = 0, err
		case n == 0:
			r.n, r.err = 0, io.EOF
		default:
			r.n, r.err = n, nil
		}
		return true
	}
}
