package query

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"math/bits"
	"unicode/utf8"

	"chronik/internal/search/text"
)

// A record can have a word without the bytes of its needle: "gr\u006fss" and groß are both gross.
// Such records are always compared.

// beforeHidden returns the number of bytes before the first character that may hide a needle.
func beforeHidden(data []byte) int {
	const step = 2 << 10 // neither search runs far beyond what the other one finds
	for at := 0; at < len(data); at += step {
		limit := min(step, len(data)-at)
		if n := beforeFolded(data[at:], beforeEscape(data[at:], limit)); n < limit {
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

// beforeFolded returns the position of the first character that folds to ASCII; limit if none
// begins before it.
func beforeFolded(data []byte, limit int) int {
	const highBits = 0x8080808080808080
	le, at := binary.LittleEndian, 0
	for ; at+32 <= limit; at += 32 {
		b := data[at : at+32]
		if (le.Uint64(b)|le.Uint64(b[8:])|le.Uint64(b[16:])|le.Uint64(b[24:]))&highBits == 0 {
			continue
		}
		for i := 0; i < 32; i += 8 {
			x := le.Uint64(b[i:])
			for leads := x & (x << 1) & highBits; leads != 0; leads &= leads - 1 {
				if p := at + i + bits.TrailingZeros64(leads)/8; foldingLeads[data[p]] && foldsAt(data[p:]) {
					return p
				}
			}
		}
	}
	for ; at < limit && !(foldingLeads[data[at]] && foldsAt(data[at:])); at++ {
	}
	return at
}

// foldingLeads has the first bytes in UTF-8 of the characters that fold to ASCII.
var foldingLeads = [256]bool{0xc3: true, 0xc4: true, 0xc5: true, 0xcc: true, 0xe1: true, 0xe2: true, 0xef: true}

func foldsAt(data []byte) bool {
	r, _ := utf8.DecodeRune(data)
	return text.FoldsToASCII(r)
}
