package text

import (
	"iter"
	"maps"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"
)

// class is the role of a character in splitting text into words.
type class uint8

const (
	separator class = iota
	letter          // or digit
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

// dotAbove is the mark that İ has in addition to I.
const dotAbove = '\u0307'

type runeInfo struct {
	folded  rune // 0 if the folding has several characters
	class   class
	toASCII bool // see FoldsToASCII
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
