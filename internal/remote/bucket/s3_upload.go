package bucket

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
)

// abortMax bounds the time for aborting an upload that failed. Sweep does it later otherwise.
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

// upload makes one upload. It is aborted unless it creates the object.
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
	inFlight := make(chan struct{}, partsInFlight)
	for i := range parts {
		inFlight <- struct{}{}
		at := int64(i) * PartSize
		p, err := w.s.readPart(ctx, content, min(PartSize, size-at), i == len(parts)-1)
		if err != nil {
			cancel(err)
			break
		}
		sending.Go(func() {
			defer func() { p.release(); <-inFlight }()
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
