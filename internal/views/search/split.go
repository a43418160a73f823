package search

import (
	"bytes"
	"runtime"
	"unicode/utf8"

	"chronik/internal/base/jsonscan"
)

// A decoded record is split into words and fields, which take up to thirty times its JSON. That in
// turn can be hundreds of times the record. So large ones are split within a budget, and the
// splitter's memory is dropped afterwards.

const (
	// The memory for a word, a field, and the text of a name or scalar if the JSON has escapes.
	splitWordBytes, splitFieldBytes, splitTextBytes = 24, 32, 32
	// splitCopies is how often the JSON may be in memory meanwhile.
	splitCopies = 3
	// splitKeptBytes is the memory that a splitter may take at once, and keep.
	splitKeptBytes = 8 << 20
	// collectShare is the part of the memory limit that does not fit on top of the garbage.
	collectShare = 8
	// splitShortBytes is the size of JSON that is not worth counting.
	splitShortBytes = 64 << 10
)

// splitSize estimates what splitting a record yields. It is zero for a small record.
type splitSize struct{ words, fields, texts, json int }

func (s splitSize) bytes() int {
	return s.words*splitWordBytes + s.fields*splitFieldBytes + s.texts*splitTextBytes + s.json*splitCopies
}

// plus returns the size with one more decoded key or value.
func (s splitSize) plus(json []byte) splitSize {
	if len(json) <= splitShortBytes {
		return s
	}
	inWord := false
	for _, c := range json {
		isPart := c-'0' < 10 || (c|0x20)-'a' < 26 || c >= utf8.RuneSelf
		if isPart && !inWord || c >= 0xE0 { // a Chinese character is a word
			s.words++
		}
		inWord = isPart
	}
	values := jsonscan.ValuesAtMost(json)
	s.fields += values
	if bytes.IndexByte(json, '\\') >= 0 {
		s.texts += values + bytes.Count(json, []byte(`":`))
	}
	s.json += len(json)
	return s
}

// splitter is implemented by text.Splitter and by query.Scanner.
type splitter interface {
	Grow(words, fields, texts int)
	Shrink()
}

// splitting calls use, which may split the record that was decoded last with s. use may decode
// again, because that has another budget, whose holders wait for nothing.
func (d *decoder) splitting(s splitter, use func()) error {
	if d.split.bytes() <= splitKeptBytes {
		use()
		return nil
	}
	return d.s.splitting.Until(d.done).Run(d.split.bytes(), func() {
		const others = 16 << 10 // of headers, and of a part that was not counted
		if limit := int(d.s.o.Memory); limit > 0 && d.split.bytes() > limit/collectShare {
			runtime.GC() // the collector would begin only after the allocation
		}
		s.Grow(d.split.words+others, d.split.fields+others, d.split.texts+others)
		defer s.Shrink()
		use()
	})
}
