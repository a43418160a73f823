package bucket

import (
	"context"
	"errors"
	"io"
	"iter"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
)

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
		if status(err) == http.StatusNotFound {
			return s.whyNotFound(ctx, full)
		}
		return err
	})
	return info, err
}

// whyNotFound returns the error behind a 404 for HEAD. That response has no body, so it looks the
// same for a missing object, a missing bucket and a proxy without a route. A GET has the code.
func (s *s3Bucket) whyNotFound(ctx context.Context, full string) error {
	body, _, err := s.get(ctx, full, 0, 1, "")
	if err == nil {
		_ = body.Close()
	} else if !errors.Is(err, io.EOF) {
		return err
	}
	return errors.New("the object exists, but the response to HEAD was 404")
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

// follows reports whether a key sorts after another, either by bytes or directory by directory.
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

func (s *s3Bucket) get(ctx context.Context, full string, at, length int64, etag string) (io.ReadCloser, http.Header, error) {
	var o minio.GetObjectOptions
	err := o.SetRange(at, at+length-1)
	if etag = strings.Trim(etag, `"`); err == nil && etag != "" {
		err = o.SetMatchETag(etag)
	}
	if err != nil {
		return nil, nil, err
	}
	body, _, header, err := s.client.GetObject(ctx, s.name, full, o)
	if status(err) == http.StatusRequestedRangeNotSatisfiable {
		err = io.EOF
	}
	return body, header, err
}

func (s *s3Bucket) keptAs(ctx context.Context, key string) (keeping, error) {
	info, err := s.stat(ctx, "stat", key)
	return keeping{encryptionKey: info.Metadata.Get(encrypt.SseKmsKeyID), versioned: info.VersionID != "" && info.VersionID != "null"}, err
}
