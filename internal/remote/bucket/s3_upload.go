package bucket

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
)

// abortMax bounds the time for aborting an upload that failed. If that time runs out, Sweep aborts
// the upload later.
const abortMax = 5 * time.Second

// errRestart is returned if the store wants an upload to begin again.
var errRestart = errors.New("the store has dropped the upload")

// large creates an object that does not fit into a part.
func (w *write) large(ctx context.Context, content io.Reader, size int64) error {
	send := w.upload
	if w.s.transport.google.Load() {
		send = w.stream
	}
	seeker, seeks := content.(io.Seeker)
	start := int64(0)
	if seeks {
		var err error
		start, err = seeker.Seek(0, io.SeekCurrent)
		seeks = err == nil
	}
	for r := (retries{}); ; {
		err := send(ctx, content, size)
		if !errors.Is(err, errRestart) {
			return err
		}
		if e := w.s.error(ctx, "create", w.key, err); !seeks || !w.s.again(ctx, &r, e) {
			return e
		}
		if _, err := seeker.Seek(start, io.SeekStart); err != nil {
			return w.s.error(ctx, "create", w.key, &contentError{err})
		}
	}
}

// upload makes one attempt at a multipart upload, and aborts the upload unless it has created the
// object.
func (w *write) upload(ctx context.Context, content io.Reader, size int64) error {
	if err := w.free(ctx); err != nil {
		return err
	}
	var id string
	err := w.s.try(ctx, "create", w.key, func() (err error) {
		// Only the request that completes a multipart upload can be conditional.
		id, err = w.s.client.NewMultipartUpload(ctx, w.s.name, w.full, minio.PutObjectOptions{UserMetadata: w.options().UserMetadata})
		return err
	})
	if err != nil {
		return err
	}
	parts, err := w.sendParts(ctx, id, content, size)
	if err == nil {
		err = w.complete(ctx, id, parts)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortMax)
		defer cancel()
		_ = w.s.abort(ctx, w.full, id)
	}
	return err
}

// sendParts reads the content in order and sends several parts at a time.
func (w *write) sendParts(ctx context.Context, id string, content io.Reader, size int64) ([]minio.CompletePart, error) {
	parts := make([]minio.CompletePart, (size+PartSize-1)/PartSize)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var sending sync.WaitGroup
	inFlight := make(chans.Semaphore, partsInFlight)
	for i := range parts {
		inFlight.Take()
		at := int64(i) * PartSize
		p, err := w.s.readPart(ctx, content, min(PartSize, size-at), i == len(parts)-1)
		if err != nil {
			cancel(err)
			break
		}
		sending.Go(func() {
			defer func() { p.release(); inFlight.Release() }()
			etag, err := w.sendPart(ctx, id, i+1, p)
			if err != nil {
				cancel(err)
			}
			parts[i] = minio.CompletePart{PartNumber: i + 1, ETag: etag}
		})
	}
	sending.Wait()
	if err := context.Cause(ctx); err != nil {
		if errors.Is(err, errRestart) {
			return nil, err
		}
		return nil, w.s.error(ctx, "create", w.key, err)
	}
	return parts, nil
}

func (w *write) sendPart(ctx context.Context, id string, number int, p *part) (etag string, err error) {
	err = w.s.try(ctx, "create", w.key, func() error {
		sent, err := w.s.client.PutObjectPart(ctx, w.s.name, w.full, id, number, w.s.body(ctx, p), int64(len(p.content)),
			minio.PutObjectPartOptions{Md5Base64: p.sum, DisableContentSha256: true})
		etag = sent.ETag
		return err
	})
	if gone(err) {
		err = errRestart
	}
	return etag, err
}

func gone(err error) bool {
	var r *refusal
	return errors.As(err, &r) && r.Code == minio.NoSuchUpload
}

// complete joins the parts into the object. If the upload is gone, an earlier attempt may have
// completed it and lost its response.
func (w *write) complete(ctx context.Context, id string, parts []minio.CompletePart) error {
	for r := (retries{}); ; {
		_, err := w.s.client.CompleteMultipartUpload(ctx, w.s.name, w.full, id, parts, w.options())
		if err == nil {
			return nil
		}
		e := w.s.error(ctx, "create", w.key, err)
		if status(err) == http.StatusPreconditionFailed || gone(e) {
			done, err := w.done(ctx)
			if done || err != nil {
				return err
			}
			return errRestart
		}
		if status(err) == http.StatusConflict {
			return errRestart
		}
		if !w.s.again(ctx, &r, e) {
			return e
		}
	}
}

// abort removes the parts of an upload.
func (s *s3Bucket) abort(ctx context.Context, full, id string) error {
	err := s.try(ctx, "sweep", full[len(s.prefix):], func() error { return s.client.AbortMultipartUpload(ctx, s.name, full, id) })
	if errors.Is(err, ErrNotFound) || gone(err) {
		return nil
	}
	return err
}

// part is a part of an object in memory.
type part struct {
	content []byte
	sum     string        // MD5 in base64, which the store checks
	took    time.Duration // how long it took to read the content
	release func()
}

const (
	// smallMax is the size up to which an object is allocated directly, instead of waiting for one
	// of the limited part buffers.
	smallMax = 256 << 10
	// onceMax is the size up to which an object is created with a single request. It is a little
	// more than a part, so that a segment of that size still fits together with its index and
	// footer.
	onceMax = PartSize + 256<<10
	// readStep is how much is read at a time. Steps are small so that the bytes are hashed while
	// they are in the CPU cache, and other requests wait at most one step for the CPU.
	readStep = 64 << 10
	// sendStep is how much of a part is sent at a time if it is sent slowly.
	sendStep = 64 << 10
	// sendMax is the longest time over which the sending of one part is spread.
	sendMax = 10 * time.Second
)

func (s *s3Bucket) newPart(ctx context.Context, size int64) (*part, error) {
	if size <= smallMax {
		return &part{content: make([]byte, size), release: func() {}}, nil
	}
	if err := s.memory.Acquire(ctx); err != nil {
		return nil, err
	}
	buffer := s.parts.Get().(*[]byte)
	return &part{content: (*buffer)[:size], release: func() {
		s.parts.Put(buffer)
		s.memory.Release()
	}}, nil
}

// readPart reads size bytes. If they are the last ones, content must end there.
func (s *s3Bucket) readPart(ctx context.Context, content io.Reader, size int64, last bool) (*part, error) {
	p, err := s.newPart(ctx, size)
	if err != nil {
		return nil, err
	}
	began := s.clock.Now()
	err = s.fill(p, content)
	p.took = min(s.clock.Now().Sub(began), sendMax)
	if err == nil && last {
		err = ended(content)
	}
	if err != nil {
		p.release()
		return nil, &contentError{err}
	}
	return p, nil
}

// ended returns an error unless content is at its end.
func ended(content io.Reader) error {
	switch n, err := io.ReadFull(content, make([]byte, 1)); {
	case n > 0:
		return errLonger
	case !errors.Is(err, io.EOF):
		return err
	}
	return nil
}

// fill reads the content of a part. Its checksum is MD5, which is signed like other headers: some
// stores do not check the SHA-256 of parts, and all compute MD5 anyway, for the ETag. A bucket with
// Object Lock demands a checksum over TLS, too.
func (s *s3Bucket) fill(p *part, content io.Reader) error {
	hash := md5.New()
	for rest := p.content; len(rest) > 0; {
		step := rest[:min(len(rest), readStep)]
		n, err := io.ReadFull(content, step)
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return fmt.Errorf("%w: %d bytes are missing", io.ErrUnexpectedEOF, len(rest)-n)
		}
		if err != nil {
			return err
		}
		_, _ = hash.Write(step) // never fails
		rest = rest[n:]
	}
	p.sum = base64.StdEncoding.EncodeToString(hash.Sum(nil))
	return nil
}

// body returns a reader that sends a part as slowly as its content was read. A rate limit on the
// content thus also spreads the load on the network and the store; a burst would delay other
// requests.
func (s *s3Bucket) body(ctx context.Context, p *part) io.Reader {
	content := bytes.NewReader(p.content)
	if int64(len(p.content)) <= smallMax {
		return content
	}
	return &slowBody{s: s, ctx: ctx, content: content, took: p.took}
}

type slowBody struct {
	s       *s3Bucket
	ctx     context.Context
	content *bytes.Reader
	took    time.Duration
	began   time.Time
}

func (b *slowBody) Read(p []byte) (int, error) {
	if b.began.IsZero() {
		b.began = b.s.clock.Now()
	}
	sent := float64(b.content.Size()-int64(b.content.Len())) / float64(b.content.Size())
	early := time.Duration(float64(b.took)*sent) - b.s.clock.Now().Sub(b.began)
	if early > time.Millisecond && !clock.Sleep(b.ctx, b.s.clock, early) {
		return 0, b.ctx.Err()
	}
	return b.content.Read(p[:min(len(p), sendStep)])
}
