package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// sizeIn returns an object's size from the response to a read of a range.
func sizeIn(h http.Header, offset int64) (int64, error) {
	value := h.Get("Content-Range")
	if value == "" && offset == 0 {
		value = "/" + h.Get("Content-Length") // the whole object
	}
	_, total, _ := strings.Cut(value, "/")
	size, err := strconv.ParseInt(total, 10, 64)
	if err != nil || size < offset || offset > 0 && !strings.HasPrefix(value, fmt.Sprintf("bytes %d-", offset)) {
		return 0, fmt.Errorf("the store does not support reads of a range: Content-Range is %q for a read from %d on", value, offset)
	}
	return size, nil
}

func (s *s3Bucket) Stat(ctx context.Context, key string) (Object, error) {
	info, err := s.stat(ctx, "stat", key)
	if err != nil {
		return Object{}, err
	}
	return Object{Key: key, Size: info.Size, Modified: info.LastModified}, nil
}

func (s *s3Bucket) stat(ctx context.Context, op, key string) (info minio.ObjectInfo, err error) {
	full, err := s.full(op, key)
	if err != nil {
		return info, err
	}
	err = s.try(ctx, op, key, func() error {
		info, err = s.client.StatObject(ctx, s.name, full, minio.StatObjectOptions{})
		return err
	})
	return info, err
}

// List also omits keys that a store returns although they are not greater than after. Otherwise
// callers that skip from directory to directory would never end.
func (s *s3Bucket) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		for o, err := range s.list(ctx, prefix, after, s.page) {
			if err == nil && (Foreign(o.Key) || !follows(o.Key, after)) {
				continue
			}
			if !yield(o, err) {
				return
			}
		}
	}
}

// follows reports whether a key sorts after another, in either S3's order or SeaweedFS's.
func follows(key, after string) bool {
	return key > after || slices.Compare(strings.Split(key, "/"), strings.Split(after, "/")) > 0
}

// list yields the store's listing, unfiltered. It asks for objects after a key only together with
// the prefix of a whole directory, because SeaweedFS leaves out objects otherwise. It continues
// after the last object if a request fails.
func (s *s3Bucket) list(ctx context.Context, prefix, after string, page int) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		all := s.prefix + prefix
		o := minio.ListObjectsOptions{Prefix: all, Recursive: true, FetchOwner: new(bool), MaxKeys: page}
		for r := (retries{}); ; {
			if start := s.prefix + after; after != "" && start >= all {
				if !strings.HasPrefix(start, all) {
					return
				}
				o.Prefix, o.StartAfter = all[:strings.LastIndexByte(all, '/')+1], start
			}
			var failed error
			for found := range s.client.ListObjectsIter(ctx, s.name, o) {
				if failed = found.Err; failed != nil {
					break
				}
				if found.Key < all { // the store ignores start-after, and lists the whole directory
					continue
				}
				after, r = strings.TrimPrefix(found.Key, s.prefix), retries{}
				if !strings.HasPrefix(found.Key, all) || !yield(Object{Key: after, Size: found.Size, Modified: found.LastModified}, nil) {
					return
				}
			}
			if failed == nil {
				failed = ctx.Err() // the iterator does not return this error
			}
			if failed == nil {
				return
			}
			if e := s.error(ctx, "list", prefix, failed); !s.again(ctx, &r, e) {
				yield(Object{}, e)
				return
			}
		}
	}
}

// Sweep skips uploads without a start time, as SeaweedFS lists them, because they may still be
// running.
func (s *s3Bucket) Sweep(ctx context.Context, prefix string, before time.Time) (int, error) {
	swept := 0
	var key, id string // the last upload of the previous page
	for {
		var page minio.ListMultipartUploadsResult
		err := s.try(ctx, "sweep", prefix, func() (err error) {
			page, err = s.client.ListMultipartUploads(ctx, s.name, s.prefix+prefix, key, id, "", 0)
			return err
		})
		if err != nil {
			return swept, err
		}
		for _, u := range page.Uploads {
			if u.Initiated.IsZero() || !u.Initiated.Before(before) || !strings.HasPrefix(u.Key, s.prefix+prefix) {
				continue
			}
			if err := s.abort(ctx, u.Key, u.UploadID); err != nil {
				return swept, err
			}
			swept++
		}
		if !page.IsTruncated || page.NextKeyMarker == "" {
			return swept, nil
		}
		key, id = page.NextKeyMarker, page.NextUploadIDMarker
	}
}

// ReadAt continues where the connection broke off, as long as there is progress.
func (s *s3Bucket) ReadAt(ctx context.Context, key string, p []byte, offset int64) (int, error) {
	if len(p) == 0 {
		_, err := s.full("read", key)
		return 0, err
	}
	d := s.Download(ctx, key, offset, int64(len(p)))
	defer func() { _ = d.Close() }()
	n, err := io.ReadFull(d, p)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = io.EOF
	}
	return n, err
}

// Download implements Downloader. The request is made by the first call of Read.
func (s *s3Bucket) Download(ctx context.Context, key string, offset, length int64) io.ReadCloser {
	return &download{s: s, ctx: ctx, key: key, at: offset, left: length}
}

// download is a range of an object. It is read with one request, or more if connections break off.
type download struct {
	s        *s3Bucket
	ctx      context.Context
	key      string
	at, left int64         // position and length of the unread range
	body     io.ReadCloser // the content from position at on; nil before a request
	size     int64         // the object's size, known after the first response
	etag     string        // the ETag of the first response
	retries  retries
}

func (d *download) Read(p []byte) (int, error) {
	for {
		n, err := d.read(p[:min(int64(len(p)), d.left)])
		d.at += int64(n)
		d.left -= int64(n)
		if n > 0 {
			d.retries = retries{}
			return n, nil
		}
		switch {
		case err == nil:
			continue
		case errors.Is(err, io.EOF):
			return 0, io.EOF
		}
		if e := d.s.error(d.ctx, "read", d.key, err); !d.s.again(d.ctx, &d.retries, e) {
			return 0, e
		}
	}
}

// read reads from the open response, and first sends a request if none is open. io.EOF means that
// the range or the object ends here.
func (d *download) read(p []byte) (int, error) {
	if len(p) == 0 || d.size > 0 && d.at >= d.size {
		return 0, io.EOF
	}
	if d.body == nil {
		if err := d.request(); err != nil {
			return 0, err
		}
	}
	n, err := d.body.Read(p)
	if err != nil {
		_ = d.Close()
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errLost // not an error if the whole range was read
	}
	return n, err
}

func (d *download) request() error {
	key, err := d.s.full("read", d.key)
	if err != nil {
		return err
	}
	var o minio.GetObjectOptions
	err = o.SetRange(d.at, d.at+d.left-1)
	if err == nil && d.etag != "" {
		err = o.SetMatchETag(d.etag)
	}
	if err != nil {
		return err
	}
	body, info, header, err := d.s.client.GetObject(d.ctx, d.s.name, key, o)
	if status(err) == http.StatusRequestedRangeNotSatisfiable {
		return io.EOF
	}
	if err != nil {
		return err
	}
	if d.size, err = sizeIn(header, d.at); err != nil {
		_ = body.Close()
		return &Error{Op: "read", Bucket: d.s.Name(), Key: strings.TrimPrefix(d.key, d.s.prefix), Kind: ErrMisconfigured, Err: err}
	}
	if d.size == 0 { // some stores ignore the range of an empty object
		_ = body.Close()
		return io.EOF
	}
	d.body, d.etag = body, info.ETag
	return nil
}

// restMax is how much of an abandoned response is read and discarded, which costs less than a new
// connection.
const restMax = 256 << 10

func (d *download) Close() error {
	if d.body == nil {
		return nil
	}
	if d.left <= restMax {
		_, _ = io.CopyN(io.Discard, d.body, d.left) // an error only means that the connection is lost
	}
	err := d.body.Close()
	d.body = nil
	return err
}
