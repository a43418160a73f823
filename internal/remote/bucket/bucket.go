package bucket

import (
	"bytes"
	"context"
	"errors"
	"io"
	"iter"
	"time"
)

// PartSize is the size of the parts in which large objects are written, in bytes. Reads are fastest
// if they are aligned to it.
const PartSize = 8 << 20

// Bucket is a store of immutable objects. Its methods can be called concurrently. Errors are of
// type *[Error].
//
// A key is a slash-separated path, such as "a/b/0001.segment": see [CheckKey]. Keys are relative to
// the configured prefix or directory.
type Bucket interface {
	// Name returns the bucket's URL, such as s3://history/chronik.
	Name() string

	// Create creates an object of size bytes from content, which it reads once, in order. If
	// content is an io.Seeker, it may also begin again. It returns ErrExists if another Create has
	// made the object. After any other error the object may exist, but only whole: delete it, or
	// use a new key for the next attempt.
	Create(ctx context.Context, key string, content io.Reader, size int64) error

	// Replace creates or overwrites a small object; the last writer wins. It is only for hints to
	// other programs, which may be stale: data is never overwritten.
	Replace(ctx context.Context, key string, content []byte) error

	// ReadAt fills p from offset on. Like io.ReaderAt, it returns io.EOF if the object ends before
	// len(p) bytes are read.
	ReadAt(ctx context.Context, key string, p []byte, offset int64) (int, error)

	Stat(ctx context.Context, key string) (Object, error)

	// List yields the objects whose keys begin with prefix and are greater than after, in the byte
	// order of their keys; SeaweedFS compares them directory by directory. It ends after the first
	// error. Objects that are created or deleted meanwhile may be missing. It omits objects with
	// invalid keys, such as the "folders" of S3's console, and files that file managers leave
	// behind.
	List(ctx context.Context, prefix, after string) iter.Seq2[Object, error]

	// Delete deletes objects. Missing ones are not an error.
	Delete(ctx context.Context, keys ...string) error

	// Sweep removes the parts of unfinished uploads below prefix that began before a time, and
	// returns the number of uploads. They cost space but are not listed.
	Sweep(ctx context.Context, prefix string, before time.Time) (int, error)

	Close() error
}

// Object describes an object.
type Object struct {
	Key      string
	Size     int64 // bytes
	Modified time.Time
}

// ReadAll returns the content of a small object. The error is ErrTooLarge if it has more than limit
// bytes.
func ReadAll(ctx context.Context, b Bucket, key string, limit int) ([]byte, error) {
	content := make([]byte, min(64<<10, limit+1))
	filled := 0
	for {
		n, err := b.ReadAt(ctx, key, content[filled:], int64(filled))
		filled += n
		switch {
		case errors.Is(err, io.EOF):
			return content[:filled], nil
		case err != nil:
			return nil, err
		case filled > limit:
			return nil, &Error{Op: "read", Bucket: b.Name(), Key: key, Kind: ErrTooLarge}
		}
		content = append(content, make([]byte, min(15*filled, limit+1-filled))...)
	}
}

// Write creates an object with content; see Bucket.Create.
func Write(ctx context.Context, b Bucket, key string, content []byte) error {
	return b.Create(ctx, key, bytes.NewReader(content), int64(len(content)))
}

// Ensure is like [Write], but keeps an existing object without an error.
func Ensure(ctx context.Context, b Bucket, key string, content []byte) error {
	if err := Write(ctx, b, key, content); !errors.Is(err, ErrExists) {
		return err
	}
	return nil
}

// NewReader returns a reader of an object for packages that want an io.ReaderAt. Its calls end with
// ctx.
func NewReader(ctx context.Context, b Bucket, key string) io.ReaderAt {
	return &reader{ctx: ctx, bucket: b, key: key}
}

type reader struct {
	ctx    context.Context
	bucket Bucket
	key    string
}

func (r *reader) ReadAt(p []byte, offset int64) (int, error) {
	return r.bucket.ReadAt(r.ctx, r.key, p, offset)
}

// Downloader is a Bucket that can stream a range of an object with one request.
type Downloader interface {
	Download(ctx context.Context, key string, offset, length int64) io.ReadCloser
}

// Download returns a range of an object. io.EOF means that the range or the object ends.
func Download(ctx context.Context, b Bucket, key string, offset, length int64) io.ReadCloser {
	if d, ok := b.(Downloader); ok {
		return d.Download(ctx, key, offset, length)
	}
	return io.NopCloser(io.NewSectionReader(NewReader(ctx, b, key), offset, length))
}
