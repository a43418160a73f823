package textfile

import (
	"bytes"
	"errors"
	"fmt"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/transform"
)

// Names of encodings in addition to those of the WHATWG Encoding Standard.
const (
	Binary = "binary" // all bytes unchanged, including a byte-order mark
	Text   = "text"   // UTF-8, or UTF-16 if the bytes include NULs, which UTF-8 text never has
)

// ErrDamaged is returned for bytes that are invalid in the encoding of the file.
var ErrDamaged = errors.New("not text in the encoding of the file")

// UnmarkedError is returned for a stream that looks like UTF-16 but has no byte-order mark.
type UnmarkedError struct{ Encoding string }

func (e *UnmarkedError) Error() string {
	return "this looks like " + e.Encoding + " without a byte-order mark"
}

const (
	utf8Mark    = "\xef\xbb\xbf"
	utf16LEMark = "\xff\xfe"
	utf16BEMark = "\xfe\xff"
	utf16LE     = "utf-16le"
	utf16BE     = "utf-16be"
)

// Decode returns the text of a whole file in UTF-8 without a byte-order mark. It recognizes UTF-16
// without a mark, too, because text has no NUL characters. Other bytes are returned unchanged.
func Decode(file []byte) ([]byte, error) {
	name, mark := marked(file)
	if name == "" {
		name = unmarked(file[:min(len(file), sample)])
	}
	file = file[mark:]
	if name == "" || name == "utf-8" {
		return file, nil
	}
	decoder, err := decoderOf(name)
	if err != nil {
		return nil, err
	}
	text, _, err := transform.Bytes(decoder, file)
	if err != nil {
		return nil, fmt.Errorf("%w (%s)", err, name)
	}
	return text, nil
}

// TrimMark removes the byte-order mark, if any, from UTF-8 text.
func TrimMark(text []byte) []byte { return bytes.TrimPrefix(text, []byte(utf8Mark)) }

// marked returns the encoding that a byte-order mark at the start of head declares, and the mark's
// length.
func marked(head []byte) (name string, length int) {
	switch {
	case bytes.HasPrefix(head, []byte(utf8Mark)):
		return "utf-8", len(utf8Mark)
	case bytes.HasPrefix(head, []byte(utf16LEMark)):
		return utf16LE, len(utf16LEMark)
	case bytes.HasPrefix(head, []byte(utf16BEMark)):
		return utf16BE, len(utf16BEMark)
	}
	return "", 0
}

// sample is the number of bytes that unmarked examines.
const sample = 512

// unmarked detects UTF-16 text that has no byte-order mark, and returns its encoding, or "". It
// requires that at least half of the characters are below U+0100, and that none is a control
// character.
func unmarked(head []byte) string {
	for first, name := range []string{utf16LE, utf16BE} { // first is the position of the first low byte
		latin, pairs := 0, len(head)/2
		for i := range pairs {
			low, high := head[2*i+first], head[2*i+1-first]
			if high == 0 && low < ' ' && low != '\t' && low != '\n' && low != '\r' {
				latin = 0
				break
			}
			if high == 0 {
				latin++
			}
		}
		if pairs >= 2 && 2*latin >= pairs {
			return name
		}
	}
	return ""
}

// undecided reports whether more bytes after head may complete a byte-order mark or show UTF-16.
func undecided(head []byte) bool {
	for _, mark := range []string{utf8Mark, utf16LEMark, utf16BEMark} {
		if len(head) < len(mark) && bytes.HasPrefix([]byte(mark), head) {
			return true
		}
	}
	switch len(head) {
	case 0, 1:
		return true
	case 2, 3: // do not wait for more after a complete line
		return head[0] == 0 != (head[1] == 0) && head[len(head)-1] != '\n'
	}
	return false
}

// decoderOf returns a decoder to UTF-8 that fails on invalid bytes instead of replacing them by
// U+FFFD.
func decoderOf(name string) (transform.Transformer, error) {
	e, err := htmlindex.Get(name)
	if err != nil {
		return nil, fmt.Errorf("unknown encoding %q: want %s, utf-8, utf-16le, utf-16be, "+
			"windows-1252 or another name of the WHATWG Encoding Standard", name, Binary)
	}
	name, _ = htmlindex.Name(e)
	s := &strict{Transformer: e.NewDecoder()}
	switch name {
	case "utf-8":
		s.Transformer = encoding.UTF8Validator
		s.replacement = []byte("\uFFFD")
	case utf16LE:
		s.replacement = []byte{0xfd, 0xff}
	case utf16BE:
		s.replacement = []byte{0xff, 0xfd}
	}
	return s, nil
}

type strict struct {
	transform.Transformer
	replacement []byte // U+FFFD in the source encoding; in the input, it is valid text
}

func (s *strict) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	nDst, nSrc, err = s.Transformer.Transform(dst, src, atEOF)
	if errors.Is(err, encoding.ErrInvalidUTF8) {
		return nDst, nSrc, ErrDamaged
	}
	found, meant := bytes.Count(dst[:nDst], []byte("\uFFFD")), 0
	if found > 0 && s.replacement != nil {
		meant = bytes.Count(src[:nSrc], s.replacement)
	}
	if found > meant {
		return bytes.Index(dst[:nDst], []byte("\uFFFD")), nSrc, ErrDamaged
	}
	return nDst, nSrc, err
}
