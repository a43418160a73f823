package bucket

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"time"

	"chronik/internal/base/clock"
)

// part is a part of an object in memory.
type part struct {
	content []byte
	sum     string        // MD5 in base64, which the store checks
	took    time.Duration // to read the content
	release func()
}

const (
	// smallMax is the size up to which an object does not wait for the memory of large parts.
	smallMax = 256 << 10
	// onceMax is the size up to which an object is created with one request. It has room for the
	// sections that follow the batches of a segment that has the size of a part.
	onceMax = PartSize + 256<<10
	// readStep is how much is read at a time. It is hashed while it is in the processor's caches,
	// and a request that needs the processor waits for one step at most.
	readStep = 64 << 10
	// sendStep is how much of a part is sent at a time if it is sent slowly.
	sendStep = 64 << 10
	// sendMax is the longest time over which a part is spread.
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
