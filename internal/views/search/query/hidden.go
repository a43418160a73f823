package query

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"unicode/utf8"

	"chronik/internal/views/search/text"
)

// A record can contain a word without containing the bytes of its needle: "gr\u006fss" and groß
// both match gross. The needle is then "hidden". Records with such characters are always compared
// in full.

// hidingLeads returns the first bytes in UTF-8 of the characters that may hide a needle of a query.
func hidingLeads(query string) (leads []byte) {
	folded := text.Fold([]byte(query))
	for r, folding := range text.FoldingsToASCII() {
		hides := bytes.Contains(folded, []byte(folding))
		for n := 1; n < len(folding); n++ { // gros* finds groß
			hides = hides || bytes.Contains(folded, []byte(folding[:n]+"*"))
		}
		if lead := string(r)[0]; hides && !slices.Contains(leads, lead) {
			leads = append(leads, lead)
		}
	}
	return leads
}

// beforeHidden returns the number of bytes before the first character that may hide a needle.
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
