package text

import (
	"encoding/binary"
	"math/bits"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// words appends the words of a text that starts at position at.
//
// This is the hot path of the index. It makes a bitmap of the bytes that are part of words, 64 at a
// time, and visits its edges, so that the processor rarely mispredicts a branch.
func (s *Splitter) words(text []byte, at int32) {
	if s.FieldsOnly {
		return
	}
	var last [64]byte
	var before uint64 // whether the byte before the block is part of a word
	start, inside := 0, false
	for p := 0; p < len(text); p += 64 {
		block := text[p:]
		if len(block) < 64 {
			copy(last[:], block)
			block = last[:]
		}
		in := wordMap((*[64]byte)(block))
		edges := in ^ (in<<1 | before)
		before = in >> 63
		for ; edges != 0; edges &= edges - 1 {
			edge := p + bits.TrailingZeros64(edges)
			if inside {
				s.word(text, start, edge, at)
			}
			start, inside = edge, !inside
		}
	}
	if inside {
		s.word(text, start, len(text), at)
	}
}

// word appends the word text[from:to], or several if it is not ASCII.
func (s *Splitter) word(text []byte, from, to int, at int32) {
	n := to - from
	if n > 8 || from+8 > len(text) {
		s.longWord(text, from, to, at)
		return
	}
	x := binary.LittleEndian.Uint64(text[from:]) << (64 - 8*uint(n)) >> (64 - 8*uint(n))
	if x&highBits != 0 {
		s.foreignWords(text, from, to, at)
		return
	}
	x = lower(x)
	s.Words = append(s.Words, Word{Hash: mix(uint64(n), x) | 1<<63, Head: x, from: at + int32(from), to: at + int32(to)})
}

func (s *Splitter) longWord(text []byte, from, to int, at int32) {
	for _, c := range text[from:to] {
		if c >= utf8.RuneSelf {
			s.foreignWords(text, from, to, at)
			return
		}
	}
	hash, head := hashASCII(text[from:to])
	s.Words = append(s.Words, Word{Hash: hash, Head: head, from: at + int32(from), to: at + int32(to)})
}

// foreignWords appends the words of text[from:to], which has characters outside of ASCII. Invalid
// UTF-8 separates words.
func (s *Splitter) foreignWords(text []byte, from, to int, at int32) {
	table, word, composed, start := runes(), s.folded[:0], true, from
	end := func(p int) {
		if len(word) > 0 {
			if !composed {
				word = norm.NFC.Bytes(word)
			}
			s.Words = append(s.Words, Word{Hash: hashOf(word), Head: Head(word), from: at + int32(start), to: at + int32(p)})
		}
		word, composed, start = word[:0], true, p
	}
	for p := from; p < to; {
		r, size := utf8.DecodeRune(text[p:to])
		info := table.classify(r)
		class := info.class
		if r == utf8.RuneError && size <= 1 {
			class = separator
		}
		if class == separator || class == whole {
			end(p)
		}
		p += size
		if class == separator {
			start = p
			continue
		}
		composed = composed && class != composing
		word = table.appendFolded(word, r, info)
		if class == whole {
			end(p)
		}
	}
	end(to)
	s.folded = word[:0]
}

// Fold returns the case-folded form of a word. Words are compared in this form.
func Fold(word []byte) []byte {
	table, folded, composed := runes(), []byte(nil), true
	for _, r := range string(word) {
		info := table.classify(r)
		composed = composed && info.class != composing
		folded = table.appendFolded(folded, r, info)
	}
	if !composed {
		return norm.NFC.Bytes(folded)
	}
	return folded
}

// Head returns the first 8 bytes of a folded word as Word.Head has them.
func Head(word []byte) uint64 {
	if len(word) >= 8 {
		return binary.LittleEndian.Uint64(word)
	}
	var head uint64
	for i, c := range word {
		head |= uint64(c) << (8 * i)
	}
	return head
}

func mix(a, b uint64) uint64 {
	high, low := bits.Mul64(a^0x9e3779b97f4a7c15, b^0xd6e8feb86659fd93)
	return high ^ low
}

// hashOf hashes a folded word. It never returns 0.
func hashOf(word []byte) uint64 {
	h := uint64(len(word))
	for len(word) > 8 {
		h = mix(h, binary.LittleEndian.Uint64(word))
		word = word[8:]
	}
	return mix(h, Head(word)) | 1<<63
}

// hashASCII returns hashOf and Head of an ASCII word, which it folds first.
func hashASCII(word []byte) (hash, head uint64) {
	hash = uint64(len(word))
	head = lower(Head(word))
	for len(word) > 8 {
		hash = mix(hash, lower(binary.LittleEndian.Uint64(word)))
		word = word[8:]
	}
	return mix(hash, lower(Head(word))) | 1<<63, head
}

const (
	ones     = 0x0101010101010101
	highBits = 0x80 * ones
)

// wordMap returns a bitmap of the bytes that are part of words: letters, digits, and all from 0x80
// on.
func wordMap(block *[64]byte) (in uint64) {
	for i := 0; i < 64; i += 8 {
		x := binary.LittleEndian.Uint64(block[i:])
		low := x &^ highBits
		digits := (low + (0x80-'0')*ones) &^ (low + (0x7f-'9')*ones)
		in |= ((letters(x) | digits | x) & highBits) * 0x0002040810204081 >> 56 << i
	}
	return in
}

// letters returns the highest bit of each byte of x that is an ASCII letter.
func letters(x uint64) uint64 {
	small := x&^highBits | 0x20*ones
	return (small + (0x80-'a')*ones) &^ (small + (0x7f-'z')*ones) &^ x & highBits
}

// lower folds the ASCII letters in x.
func lower(x uint64) uint64 { return x | letters(x)>>2 }

// Hash returns Word.Hash of a folded word.
func Hash(word string) uint64 { return hashOf([]byte(word)) }

// Pair returns the hash of two consecutive words, for the index.
func Pair(first, second uint64) uint64 { return mix(first, second) }

// Words returns the folded words of a text.
func Words(text string) []string {
	var s Splitter
	s.words([]byte(text), s.add([]byte(text)))
	words := make([]string, 0, len(s.Words))
	for _, w := range s.Words {
		words = append(words, string(Fold(s.text(w.from, w.to))))
	}
	return words
}
