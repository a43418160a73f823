package text

import (
	"encoding/binary"
	"iter"
	"maps"
	"math/bits"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/cases"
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

// Head returns the first 8 bytes of a case-folded word, little-endian, as in Word.Head.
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

// hashOf hashes a case-folded word. It never returns 0.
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

// Hash returns Word.Hash of a case-folded word.
func Hash(word string) uint64 { return hashOf([]byte(word)) }

// Pair returns the hash of two consecutive words, for the index.
func Pair(first, second uint64) uint64 { return mix(first, second) }

// Words returns the case-folded words of a text.
func Words(text string) []string {
	var s Splitter
	s.words([]byte(text), s.add([]byte(text)))
	words := make([]string, 0, len(s.Words))
	for _, w := range s.Words {
		words = append(words, string(Fold(s.text(w.from, w.to))))
	}
	return words
}

// class is the role of a character in splitting text into words.
type class uint8

const (
	separator class = iota
	letter          // a letter or a digit
	composing       // a mark or letter that a normalized text may have as part of another character
	whole           // a word by itself, because its script has no spaces between words
)

// The table of classes and foldings covers all alphabets, and ligatures such as ﬁ. No character
// outside the table folds to several characters.
const (
	tableRunes    = 0x3000
	ligatureFirst = 0xfb00
	ligatures     = 0x18
)

// dotAbove is the combining dot that distinguishes İ from I.
const dotAbove = '\u0307'

type runeInfo struct {
	folded  rune // 0 if the folding has several characters
	class   class
	toASCII bool // case folding turns the character into ASCII; see FoldsToASCII
}

type runeTable struct {
	info    [tableRunes + ligatures]runeInfo
	several map[rune]string
	toASCII map[rune]string
}

var runes = sync.OnceValue(func() *runeTable {
	t := &runeTable{several: map[rune]string{}, toASCII: map[rune]string{dotAbove: "i"}}
	for i := range t.info {
		r := rune(i)
		if i >= tableRunes {
			r += ligatureFirst - tableRunes
		}
		info := runeInfo{folded: r, class: classOf(r)}
		if info.class == letter || info.class == composing {
			folded := foldFully(r)
			if info.folded, _ = utf8.DecodeRuneInString(folded); utf8.RuneCountInString(folded) > 1 {
				info.folded, t.several[r] = 0, folded
			}
			if r >= utf8.RuneSelf && folded[0] < utf8.RuneSelf {
				t.toASCII[r] = folded
			}
			info.toASCII = t.toASCII[r] != ""
		}
		t.info[i] = info
	}
	return t
})

// of returns the entry of a character, nil if the table has none.
func (t *runeTable) of(r rune) *runeInfo {
	switch {
	case 0 <= r && r < tableRunes:
		return &t.info[r]
	case ligatureFirst <= r && r < ligatureFirst+ligatures:
		return &t.info[r-ligatureFirst+tableRunes]
	}
	return nil
}

// classify returns the folded form of r and its class.
func (t *runeTable) classify(r rune) runeInfo {
	if info := t.of(r); info != nil {
		return *info
	}
	c := classOf(r)
	if c == letter {
		r = foldSimply(r)
	}
	return runeInfo{folded: r, class: c}
}

// appendFolded appends the folding of r to a folded word.
func (t *runeTable) appendFolded(word []byte, r rune, info runeInfo) []byte {
	switch {
	case info.folded == 0 && r != 0:
		return append(word, t.several[r]...)
	case r == dotAbove && len(word) > 0 && word[len(word)-1] == 'i':
		return word
	}
	return utf8.AppendRune(word, info.folded)
}

// FoldsToASCII reports whether folding can turn a non-ASCII character into ASCII text, as it turns
// ß into ss.
func FoldsToASCII(r rune) bool {
	info := runes().of(r)
	return info != nil && info.toASCII
}

// FoldingsToASCII returns the characters of FoldsToASCII, each with its folded text.
func FoldingsToASCII() iter.Seq2[rune, string] { return maps.All(runes().toASCII) }

func classOf(r rune) class {
	switch {
	case unicode.In(r, unspaced...):
		return whole
	case unicode.IsMark(r), 0x1100 <= r && r < 0x1200: // Korean letters that compose syllables
		return composing
	case unicode.IsLetter(r), unicode.IsNumber(r):
		return letter
	}
	return separator
}

// unspaced are the scripts without spaces between words.
var unspaced = []*unicode.RangeTable{unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Thai, unicode.Lao, unicode.Khmer, unicode.Myanmar}

// foldFully returns Unicode's full case folding of a character, normalized. Unlike in Unicode, the
// Turkish İ and ı fold to i: the language of a query is unknown, and I is the capital of both i and
// ı.
func foldFully(r rune) string {
	folded := strings.Map(foldSimply, cases.Fold().String(norm.NFD.String(string(r))))
	return norm.NFC.String(strings.ReplaceAll(folded, "i"+string(dotAbove), "i"))
}

func foldSimply(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }
