package bucket

import (
	"context"
	"errors"
	"io"

	"chronik/internal/base/vfs"
)

// Download implements Downloader. It opens the file once: on a network file system, each open costs
// a request.
func (d *dir) Download(ctx context.Context, key string, offset, length int64) io.ReadCloser {
	return &fileDownload{d: d, ctx: ctx, key: key, at: offset, left: length}
}

// fileDownload is a range of a file.
type fileDownload struct {
	d        *dir
	ctx      context.Context
	key      string
	at, left int64
	file     vfs.File // nil before the first read
}

func (f *fileDownload) Read(p []byte) (int, error) {
	if f.left <= 0 {
		return 0, io.EOF
	}
	n, err := f.read(p[:min(int64(len(p)), f.left)])
	f.at += int64(n)
	f.left -= int64(n)
	if errors.Is(err, io.EOF) {
		return n, io.EOF
	}
	return n, f.d.error("read", f.key, err)
}

func (f *fileDownload) read(p []byte) (int, error) {
	if err := f.ctx.Err(); err != nil {
		return 0, err
	}
	if f.file == nil {
		name, err := f.d.file(f.key)
		if err != nil {
			return 0, err
		}
		if f.file, err = f.d.fs.Open(name); err != nil {
			f.file = nil
			return 0, err
		}
	}
	return f.file.ReadAt(p, f.at)
}

func (f *fileDownload) Close() error {
	if f.file == nil {
		return nil
	}
	err := f.file.Close()
	f.file = nil
	return err
}
