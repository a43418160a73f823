package record

import (
	"io"

	"github.com/klauspost/compress/gzip"
)

// gzipReader decodes consecutive gzip members. Like Java's GZIPInputStream it ends at the first
// bytes that do not start another member.
type gzipReader struct {
	d *decoding
	z gzip.Reader
}

func (c *Codecs) openGzip(d *decoding) error {
	g, ok := c.gzip.Get().(*gzipReader)
	if !ok {
		g = new(gzipReader)
	}
	g.d = d
	d.r, d.put = g, func() { g.d = nil; c.gzip.Put(g) }
	return g.member()
}

func (g *gzipReader) member() error {
	err := g.z.Reset(&g.d.src)
	g.z.Multistream(false)
	return err
}

func (g *gzipReader) Read(p []byte) (int, error) {
	n, err := g.z.Read(p)
	left := g.d.src.Len()
	if err != io.EOF || left == 0 {
		return n, err
	}
	if g.member() != nil {
		g.d.trailing = left
		return n, io.EOF
	}
	g.d.members = true
	return n, nil
}
