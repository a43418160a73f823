package bucket

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"
)

// abortMax bounds the time for aborting an upload that failed. If that time runs out, Sweep aborts
// the upload later.
const abortMax = 5 * time.Second

// large creates an object that does not fit into a part.
func (w *write) large(ctx context.Context, content io.Reader, size int64) error {
	send := w.upload
	if w.s.unparted.Load() {
		send = w.stream
	}
	return w.s.restarting(ctx, w.key, content, size, send)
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
		id, err = w.s.client.NewMultipartUpload(ctx, w.s.name, w.full,
			minio.PutObjectOptions{UserMetadata: w.options().UserMetadata, ServerSideEncryption: w.s.encryption})
		return err
	})
	if err != nil {
		return err
	}
	parts := make([]minio.CompletePart, partsOf(size))
	err = w.s.sendParts(ctx, w.key, content, size, func(ctx context.Context, i int, p *part) error {
		etag, err := w.sendPart(ctx, id, i+1, p)
		parts[i] = minio.CompletePart{PartNumber: i + 1, ETag: etag}
		return err
	})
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
	o := w.options()
	o.ServerSideEncryption = nil // S3 takes the key at the start of an upload, and refuses it here
	for r := (retries{}); ; {
		_, err := w.s.client.CompleteMultipartUpload(ctx, w.s.name, w.full, id, parts, o)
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
