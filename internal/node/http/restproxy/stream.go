package restproxy

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"chronik/internal/base/contain"
	"chronik/internal/base/jsonscan"
)

const (
	// streamIdle is the time in which the next record of a stream must arrive.
	streamIdle = time.Minute
	// A stream reads at most this many bytes and records while the previous batch is being written.
	// They form the next batch.
	aheadBytes, aheadRecords = 256 << 10, 1024
	// recheckEvery is the interval at which the login of a busy stream is checked again.
	recheckEvery = time.Second
	// reportMax is the time in which the client must read a report.
	reportMax = 30 * time.Second
)

// stream reads the records of a request while earlier ones are written.
type stream struct {
	control *http.ResponseController
	body    Body
	bodyErr error
	texts   chan json.RawMessage
	ahead   *semaphore.Weighted
	err     error // why reading has ended; set before texts is closed

	mu struct {
		sync.Mutex
		stopped  bool
		finished bool // the connection is not read any more
	}
}

// ProduceV3 serves POST /v3/clusters/{cluster}/topics/{topic}/records. The body is any number of
// records, one after the other. Each gets a report as soon as it is durable, in the same order.
func ProduceV3(w http.ResponseWriter, r *http.Request, c Client) {
	if err := checkV3(r, c); err != nil {
		fail(w, typeV3, c, err)
		return
	}
	s := &stream{
		control: http.NewResponseController(w), texts: make(chan json.RawMessage, aheadRecords),
		ahead: semaphore.NewWeighted(aheadBytes), body: c.Body(),
	}
	_ = s.control.EnableFullDuplex() // this call is needed only for HTTP/1
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer close(s.texts)
		if err := contain.Run(func() { s.read(ctx) }); err != nil {
			s.err = err
		}
	}()
	defer func() {
		s.stop() // after a panic, too
		cancel()
		for range s.texts { // the body must not be read after the handler has returned
		}
	}()
	w.Header().Set("Content-Type", typeV3)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	reported, err := s.serve(w, c, r.PathValue("topic"))
	if err != nil {
		s.stop()
	}
	_ = s.control.SetWriteDeadline(time.Now().Add(reportMax))
	switch {
	case !reported:
		if err != nil { // the rest of the body is unread
			w.Header().Set("Connection", "close")
		} else {
			err = invalidPayload.with("the body has no record")
		}
		fail(w, typeV3, c, err)
	case err != nil:
		writeLine(w, errorOf(c, err))
	}
}

// serve produces the records and writes their reports, until the body ends or an error ends the
// stream.
func (s *stream) serve(w io.Writer, c Client, topic string) (reported bool, err error) {
	checked := time.Now()
	for {
		var text json.RawMessage
		select {
		case text = <-s.texts:
		case <-c.Closing():
			return reported, code(http.StatusServiceUnavailable).with("the node is stopping; later records were not written")
		}
		if text == nil {
			return reported, s.err
		}
		if time.Since(checked) > recheckEvery {
			if err := c.Recheck(); err != nil {
				return reported, err
			}
			checked = time.Now()
		}
		b, weight := newBatch(c, topic), int64(0)
		for more := len(s.texts); ; more-- {
			var in recordV3
			invalid := decode(text, &in, badRequest)
			if text[0] != '{' {
				invalid = badRequest.with("want a record as an object")
			}
			full := b.add("", &in, invalid)
			if weight += weightOf(text); more == 0 || full != nil {
				break
			}
			text = <-s.texts
		}
		reports := b.produce()
		s.ahead.Release(weight)
		reported = true
		_ = s.control.SetWriteDeadline(time.Now().Add(reportMax))
		for i := range reports {
			writeLine(w, &reports[i])
		}
		b.size.Claim.Release()
		if err := s.control.Flush(); err != nil {
			return true, err
		}
	}
}

// writeLine writes a report with the line separator of Confluent's proxy. It ignores write errors,
// because the caller's Flush returns them.
func writeLine(w io.Writer, v any) {
	line, _ := json.Marshal(v) // plain structs always encode
	_, _ = w.Write(append(line, "\r\n"...))
}

func weightOf(text []byte) int64 { return int64(min(len(text), aheadBytes)) }

// read passes the JSON values of the body to s.texts.
func (s *stream) read(ctx context.Context) {
	defer s.finish()
	s.extend()
	in := withoutMark(s)
	for d := jsonscan.NewDecoder[json.RawMessage](in); s.extend(); s.body.Release() {
		var text json.RawMessage
		err := d.Decode(&text)
		if errors.Is(err, io.EOF) {
			return
		} else if timedOut(err) {
			s.err = requestTimeout.with("no record has arrived for %v", streamIdle)
			return
		} else if s.err = err; err != nil || s.ahead.Acquire(ctx, weightOf(text)) != nil {
			return
		}
		s.texts <- text
		// Wait until a large record has been produced before reading on, so that it counts against
		// the server's memory limit until then.
		if len(text) >= aheadBytes {
			if s.ahead.Acquire(ctx, aheadBytes) != nil {
				return
			}
			s.ahead.Release(aheadBytes)
			in = io.MultiReader(bytes.NewReader(bytes.Clone(d.Buffered())), in)
			d = jsonscan.NewDecoder[json.RawMessage](in) // the old decoder would keep its large buffer
		}
	}
}

// withoutMark skips a byte-order mark at the start of body. After an error, body must return the
// same error on every further Read.
func withoutMark(body io.Reader) io.Reader {
	in := bufio.NewReader(body)
	if first, _, err := in.ReadRune(); err == nil && first != '\ufeff' {
		_ = in.UnreadRune()
	}
	return in
}

// Read reads the body, up to its first error.
func (s *stream) Read(p []byte) (n int, err error) {
	if s.bodyErr == nil {
		if n, s.bodyErr = s.body.Read(p); s.bodyErr != nil {
			s.finish()
		}
	}
	return n, s.bodyErr
}

// finish stops setting read deadlines, and leaves them to net/http. If a deadline expires while
// net/http watches the connection, all later requests on the connection have a cancelled context.
func (s *stream) finish() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.finished = true
}

func timedOut(err error) bool {
	var t interface{ Timeout() bool }
	return errors.As(err, &t) && t.Timeout()
}

// extend gives the client time for the next record, unless the stream has stopped.
func (s *stream) extend() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.stopped && !s.mu.finished {
		_ = s.control.SetReadDeadline(time.Now().Add(streamIdle))
	}
	return !s.mu.stopped
}

// stop interrupts the goroutine that runs s.read.
func (s *stream) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.stopped = true; !s.mu.finished {
		_ = s.control.SetReadDeadline(time.Now())
	}
}
