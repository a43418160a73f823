package record

import (
	"bytes"
	"io"

	"github.com/klauspost/compress/gzip"
)

// gzipReader decodes consecutive gzip members. Like Java's GZIPInputStream it ends at the first
// bytes that do not start another member, and leaves them in src.
type gzipReader struct {
	src *bytes.Reader
	z   gzip.Reader
}

func (g *gzipReader) reset(src *bytes.Reader) error {
	g.src = src
	return g.member()
}

func (g *gzipReader) member() error {
	err := g.z.Reset(g.src)
	g.z.Multistream(false)
	return err
}

func (g *gzipReader) Read(p []byte) (int, error) {
	n, err := g.z.Read(p)
	if err != io.EOF {
		return n, err
	}
	left := int64(g.src.Len())
	if left == 0 {
		return n, err
	}
	if g.member() != nil {
		_, _ = g.src.Seek(-left, io.SeekEnd)
		return n, io.EOF
	}
	return n, nil
}
