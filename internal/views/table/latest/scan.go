package latest

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"chronik/internal/base/contain"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/registry"
)

// tailBytes is how much of a file's end is read to get its footer. A small file needs no other
// read.
const tailBytes = 256 << 10

// scan calls each for the rows of a file, in one step. If a key's schema has to be loaded, it does
// that outside the step, calls again, and begins with the first row once more.
func (r *Round) scan(ctx context.Context, f *file, again func(), each func(int32, *datafile.Keyed, identity)) error {
	for {
		row := int32(0)
		err := r.Step(ctx, func(ctx context.Context) error {
			return r.readKeys(ctx, f, func(k *datafile.Keyed) error {
				id, err := r.keys.of(k.Key)
				if err == nil {
					each(row, k, id)
					row++
				}
				return err
			})
		})
		missing, ok := errors.AsType[*registry.MissingError](err)
		switch {
		case err == nil && int64(row) != f.rows:
			return f.damaged(fmt.Errorf("it has %d rows instead of %d", row, f.rows))
		case !ok:
			return err
		}
		if err := r.keys.load(ctx, missing.ID); err != nil {
			return err
		}
		again()
	}
}

// readKeys downloads only the columns that it needs, a row group at a time.
func (r *Round) readKeys(ctx context.Context, f *file, each func(*datafile.Keyed) error) error {
	var content parts
	var err error
	if content.tail, err = r.tail(ctx, f); err != nil {
		return err
	}
	opened, err := r.open(&content, f.bytes)
	if err != nil {
		return f.damaged(err)
	}
	for group := range opened.Groups() {
		if start, end := opened.KeyRange(group); start < content.tail.offset {
			content.group.offset = start
			if content.group.data, err = r.download(ctx, f, start, end); err != nil {
				return err
			}
		}
		err := readGroup(opened, group, each)
		if _, missing := errors.AsType[*registry.MissingError](err); missing {
			return err
		}
		if err != nil {
			return f.damaged(err)
		}
	}
	return nil
}

func (r *Round) open(content io.ReaderAt, size int64) (_ *datafile.Opened, err error) {
	defer contain.Recover(&err) // a damaged file can contain anything
	return r.reader.Open(content, size)
}

func readGroup(opened *datafile.Opened, group int, each func(*datafile.Keyed) error) (err error) {
	defer contain.Recover(&err)
	return opened.Keys(group, each)
}

// tail returns the end of a file, with its whole footer.
func (r *Round) tail(ctx context.Context, f *file) (p part, err error) {
	const trailer = 8 // the footer's length, and PAR1
	p.offset = max(0, f.bytes-tailBytes)
	if p.data, err = r.download(ctx, f, p.offset, f.bytes); err != nil || len(p.data) < trailer {
		return p, err
	}
	length := int64(binary.LittleEndian.Uint32(p.data[len(p.data)-trailer:]))
	if footer := f.bytes - trailer - length; footer < p.offset {
		p.offset = footer
		p.data, err = r.download(ctx, f, footer, f.bytes)
	}
	return p, err
}

func (r *Round) download(ctx context.Context, f *file, start, end int64) ([]byte, error) {
	if start < 0 || end < start || end > f.bytes {
		return nil, f.damaged(fmt.Errorf("it has no bytes %d to %d", start, end))
	}
	data := make([]byte, end-start)
	n, err := r.Bucket.ReadAt(ctx, f.key, data, start)
	switch {
	case errors.Is(err, io.EOF) && n == len(data):
		return data, nil
	case errors.Is(err, io.EOF), errors.Is(err, bucket.ErrNotFound):
		return nil, f.damaged(err)
	}
	return data, err
}

// damaged returns the error for a file that is missing, or that cannot be decoded.
func (f *file) damaged(err error) error {
	if f.own {
		return fmt.Errorf("%w: %s: %w", ErrDamaged, f.key, err)
	}
	return fmt.Errorf("the data file %s is lost or damaged; put a copy of it back: %w", f.key, err)
}

// parts is an io.ReaderAt for the parts of a file that were downloaded.
type parts struct{ group, tail part }

type part struct {
	offset int64
	data   []byte
}

// ReadAt implements io.ReaderAt.
func (p *parts) ReadAt(dst []byte, offset int64) (int, error) {
	for _, in := range []part{p.group, p.tail} {
		if at := offset - in.offset; at >= 0 && at+int64(len(dst)) <= int64(len(in.data)) {
			return copy(dst, in.data[at:]), nil
		}
	}
	return 0, io.ErrUnexpectedEOF
}
