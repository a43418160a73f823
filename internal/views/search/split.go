package search

import (
	"bytes"
	"unicode/utf8"

	"chronik/internal/base/jsonscan"
)

// A decoded record is split into words and fields, which take up to thirty times its JSON. That in
// turn can be hundreds of times the record. So large ones are split within a budget, and the
// splitter's memory is dropped afterwards.

const (
	// The memory for a word, for a field, and for the texts of a member if the JSON has escapes.
	splitWordBytes, splitFieldBytes, splitEscapedBytes = 24, 32, 64
	// splitCopies covers the old and the new array of a list that grows.
	splitCopies = 2
	// splitKeptBytes is the memory that a splitter may take at once, and keep.
	splitKeptBytes = 8 << 20
	// splitShortBytes is the size of JSON that is not worth counting.
	splitShortBytes = 64 << 10
)

// splitBytes estimates the memory for splitting a decoded key or value; 0 if that is little.
func splitBytes(json []byte) int {
	if len(json) <= splitShortBytes {
		return 0
	}
	words, inWord := 0, false
	for _, c := range json {
		isPart := c-'0' < 10 || (c|0x20)-'a' < 26 || c >= utf8.RuneSelf
		if isPart && !inWord || c >= 0xE0 { // a Chinese character is a word
			words++
		}
		inWord = isPart
	}
	valueBytes := splitFieldBytes
	if bytes.IndexByte(json, '\\') >= 0 {
		valueBytes += splitEscapedBytes
	}
	return splitCopies * (words*splitWordBytes + jsonscan.ValuesAtMost(json)*valueBytes)
}

// splitter is implemented by text.Splitter and by query.Scanner.
type splitter interface{ Shrink() }

// splitting calls use, which may split the record that was decoded last with s. use may decode
// again, because that has another budget, whose holders wait for nothing.
func (d *decoder) splitting(s splitter, use func()) error {
	if d.splitBytes <= splitKeptBytes {
		use()
		return nil
	}
	defer s.Shrink()
	return d.s.splitting.Run(d.splitBytes, use)
}
