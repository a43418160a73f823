package query

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"math"
	"math/bits"
	"slices"
	"strings"
	"unicode/utf8"

	"chronik/internal/views/search/text"
)

// needle is a text that every matching record contains, in upper or lower case, unless it is hidden
// (see hidingLeads).
//
// Splitting records into words is the slow part of a scan. For the query timeout, the scanner first
// searches the raw bytes of the batch for "timeout", which is several times as fast, and splits
// only the records with a hit. A hit is no proof: "timeouts" is another word.
type needle struct {
	text []byte // ASCII in lower case, or binary data
	// next tests the bytes after the text; nil accepts all.
	next func([]byte) bool
	more int  // the length of the following word, if next looks for one
	name bool // text is a field name, which most records have
	rare pair // two bytes of text, which are searched for first
}

// clause is a list of needles. Every matching record contains at least one of them.
type clause []needle

const (
	clausesMax = 4 // the maximum number of clauses that are searched for
	needlesMax = 8 // the maximum number of needles in a clause
	// needleMin is the length of the shortest needle that is worth searching for, in bytes.
	needleMin = 2
	// needleMax limits the time to compare a needle at one position.
	needleMax = 64
)

// frequent are the most frequent characters of logs and JSON, the most frequent ones first.
const frequent = "\"e0ta1oinrs2,:-ldcm3u5p4g.h6789fybwvk_"

// chosen selects the clauses whose texts the scanner searches for in raw bytes. The first clause is
// probably the rarest: a long word.
func chosen(all []clause) []clause {
	all = slices.DeleteFunc(all, func(c clause) bool {
		return len(c) > needlesMax || slices.ContainsFunc(c, func(n needle) bool { return len(n.text) < needleMin })
	})
	slices.SortFunc(all, func(a, b clause) int {
		names, length := a.rank()
		otherNames, otherLength := b.rank()
		return cmp.Or(cmp.Compare(names, otherNames), cmp.Compare(otherLength, length), cmp.Compare(len(a), len(b)), bytes.Compare(a[0].text, b[0].text))
	})
	all = slices.CompactFunc(all, func(a, b clause) bool {
		return len(a) == 1 && len(b) == 1 && bytes.Equal(a[0].text, b[0].text) && a[0].next == nil && b[0].next == nil
	})
	all = all[:min(len(all), clausesMax)]
	for _, c := range all {
		for i := range c {
			if len(c[i].text) > needleMax {
				c[i].text, c[i].next = c[i].text[:needleMax], nil
			}
			c[i].rare = rarest(c[i].text)
		}
	}
	return all
}

// rank returns the number of needles that are field names, and the length of the shortest needle.
func (c clause) rank() (names, length int) {
	length = math.MaxInt
	for i := range c {
		if length = min(length, len(c[i].text)+c[i].more); c[i].name {
			names++
		}
	}
	return names, length
}

// rarest returns the two bytes of a text that are probably the rarest ones.
func rarest(text []byte) pair {
	// the rarity is greatest for bytes that are not in the constant frequent
	rarity := func(at int) int { return strings.IndexByte(frequent, text[at]) & math.MaxInt }
	places := make([]int, len(text))
	for i := range places {
		places[i] = i
	}
	slices.SortStableFunc(places, func(a, b int) int { return cmp.Compare(rarity(b), rarity(a)) })
	first, second := min(places[0], places[1]), max(places[0], places[1])
	return pair{at: first, distance: second - first, first: text[first], second: text[second]}
}

// in returns the first position of the needle in data, -1 if it is not there.
func (n *needle) in(data []byte) int {
	for at := 0; at+len(n.text) <= len(data); at++ {
		i := n.rare.in(data[at+n.rare.at:])
		if i < 0 {
			break
		}
		at += i
		if hasPrefix(data[at:], n.text) && (n.next == nil || n.next(data[at+len(n.text):])) {
			return at
		}
	}
	return -1
}

// allIn reports whether data has a needle of each clause.
func allIn(data []byte, clauses []clause) bool {
	for _, c := range clauses {
		found := false
		for i := 0; i < len(c) && !found; i++ {
			found = c[i].in(data) >= 0
		}
		if !found {
			return false
		}
	}
	return true
}

// before returns a test for the bytes after a needle, which reports whether the next word may be
// the given one.
func before(word []byte) func([]byte) bool {
	return func(rest []byte) bool {
		for i, c := range rest {
			switch c = lower(c); {
			case c == '\\' || c >= utf8.RuneSelf: // an escape or a non-ASCII character may be a separator
				return true
			case '0' <= c && c <= '9' || 'a' <= c && c <= 'z':
				return i > 0 && hasPrefix(rest[i:], word)
			}
		}
		return false
	}
}

// hasPrefix reports whether data begins with text, ignoring case. text must be in lower case.
func hasPrefix(data, text []byte) bool {
	if len(data) < len(text) {
		return false
	}
	for i, c := range text {
		if data[i] != c && lower(data[i]) != c {
			return false
		}
	}
	return true
}

func lower(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		return c | caseBit
	}
	return c
}

// endOfName returns the needle for a field's name: the name in lower case; nil if JSON can spell
// the name in several ways. The quotes are left out: the name may be the end of a dotted name, and
// inside a string they are escaped.
func endOfName(name string) []byte {
	if strings.IndexFunc(name, func(r rune) bool { return r < ' ' || r > '~' || r == '"' || r == '\\' || r == '/' }) >= 0 {
		return nil
	}
	return []byte(strings.ToLower(name))
}

// caseBit is the bit in which the cases of an ASCII letter differ.
const caseBit = 0x20

// pair is two bytes of a needle, with their distance. Few positions in a text have both, and vector
// instructions test many positions at once.
type pair struct {
	at            int // position of the first byte in the needle
	distance      int
	first, second byte
}

// in returns the first position at which data has the pair, -1 if there is none. It ignores the
// caseBit of all bytes.
func (p *pair) in(data []byte) int {
	if len(data) <= p.distance {
		return -1
	}
	return indexPair(data[:len(data)-p.distance], data[p.distance:], p.first, p.second)
}

// indexPairPortable returns the first position at which firsts has first and seconds has second,
// apart from their caseBit; -1 if there is none. Both slices have the same length.
func indexPairPortable(firsts, seconds []byte, first, second byte) int {
	const ones, highBits = 0x0101010101010101, 0x8080808080808080
	i := 0
	for ; i+8 <= len(firsts); i += 8 {
		a, b := binary.LittleEndian.Uint64(firsts[i:i+8]), binary.LittleEndian.Uint64(seconds[i:i+8])
		differs := ((a ^ uint64(first)*ones) | (b ^ uint64(second)*ones)) &^ (caseBit * ones)
		if zeros := (differs - ones) &^ differs & highBits; zeros != 0 { // the lowest set bit of zeros is in the first byte of differs that is 0
			return i + bits.TrailingZeros64(zeros)/8
		}
	}
	for ; i < len(firsts); i++ {
		if ((firsts[i]^first)|(seconds[i]^second))&^caseBit == 0 {
			return i
		}
	}
	return -1
}

// A record can contain a word without containing the bytes of its needle: "gr\u006fss" and groß
// both match gross. The needle is then "hidden". Records with such characters are always compared
// in full.

// hidingLeads returns the first bytes in UTF-8 of the characters that can match a query's word
// without spelling its needle, as ß matches ss.
func hidingLeads(query string) (leads []byte) {
	folded := text.Fold([]byte(query))
	for r, folding := range text.FoldingsToASCII() {
		hides := bytes.Contains(folded, []byte(folding))
		for n := 1; n < len(folding); n++ { // a prefix may end inside a folding: gros* finds groß
			hides = hides || bytes.Contains(folded, []byte(folding[:n]+"*"))
		}
		if lead := string(r)[0]; hides && !slices.Contains(leads, lead) {
			leads = append(leads, lead)
		}
	}
	return leads
}

// beforeHidden returns the number of bytes before the first character that may match a word without
// spelling its needle; see hidingLeads.
func beforeHidden(data, leads []byte) int {
	const step = 4 << 10 // so that no search runs far beyond a position that another search finds
	for at := 0; at < len(data); at += step {
		limit := min(step, len(data)-at)
		n := beforeEscape(data[at:], limit)
		for _, lead := range leads {
			n = beforeFolded(data[at:], n, lead)
		}
		if n < limit {
			return at + n
		}
	}
	return len(data)
}

// beforeEscape returns the position of the first JSON escape of a printable ASCII character or of
// one that folds to ASCII; limit if none begins before it.
func beforeEscape(data []byte, limit int) int {
	for at := 0; ; at++ {
		i := bytes.IndexByte(data[at:limit], '\\')
		if i < 0 || at+i+len(`\u0000`) > len(data) {
			return limit
		}
		var unit [2]byte
		if at += i; data[at+1] != 'u' {
			continue
		}
		if _, err := hex.Decode(unit[:], data[at+2:at+6]); err != nil {
			continue
		}
		if r := rune(binary.BigEndian.Uint16(unit[:])); ' ' <= r && r < utf8.RuneSelf || text.FoldsToASCII(r) {
			return at
		}
	}
}

// beforeFolded returns the position of the first character that begins with lead and folds to
// ASCII; limit if none begins before it.
func beforeFolded(data []byte, limit int, lead byte) int {
	for at := 0; ; at++ {
		i := bytes.IndexByte(data[at:limit], lead)
		if i < 0 {
			return limit
		}
		at += i
		if r, _ := utf8.DecodeRune(data[at:]); text.FoldsToASCII(r) {
			return at
		}
	}
}
