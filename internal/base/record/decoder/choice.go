package decoder

import (
	"encoding/hex"
	"slices"
	"strings"
	"unicode/utf8"
)

// Choice has the decoders that a user has chosen for a topic's records; "" where there is none.
type Choice struct {
	Key   Name `json:"key,omitempty"`
	Value Name `json:"value,omitempty"`
}

// Reading says how to show one key or value.
type Reading struct {
	// As is Registry for the JSON of the schema, Text, Hex or one of Fixed. It is "" if no decoder
	// applies, so that the bytes are shown as they are.
	As      Name
	Guessed bool  // As was guessed, and must be marked as such
	Err     error // why the chosen decoder does not apply
}

// Read decides how to show a key or value for which the decoder n was chosen. An explicit choice
// wins, then comes the schema, and only Auto guesses. data may be the start of size bytes.
// hasSchema says whether they were decoded with a schema.
func (n Name) Read(data []byte, size int, hasSchema bool) Reading {
	whole := len(data) == size
	switch {
	case hasSchema && n.UsesSchemas():
		return Reading{As: Registry}
	case size == 0:
		return Reading{}
	case n == Auto && whole:
		if guess := Guess(data); guess != "" && !IsText(data) {
			return Reading{As: guess, Guessed: true}
		}
	case n == Text, n == Hex, whole && size == n.Size():
		return Reading{As: n}
	}
	return Reading{Err: n.Check(size)}
}

// Spellings is the inverse of Read, for a search. It returns the binary data that the decoder n, or
// else a guess, shows as text. Without a decoder, that includes the signed integers that are too
// large for a guess, but never data that is text itself.
func (n Name) Spellings(text string) (all [][]byte) {
	if n == Hex {
		data, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
		if err != nil || len(data) == 0 {
			return nil
		}
		return [][]byte{data}
	}
	if n.UsesSchemas() {
		n = Auto
	}
	for _, fixed := range Fixed {
		data, err := fixed.Encode(text)
		if err != nil || !strings.EqualFold(string(fixed.Append(nil, data)), text) {
			continue
		}
		anyInteger := n == Auto && (fixed == Int32 || fixed == Int64) && !IsText(data)
		if anyInteger || n.Read(data, len(data), false).As == fixed {
			all = append(all, data)
		}
	}
	return all
}

// IsText reports whether data is UTF-8 without control characters. Tab, line ends and escape are
// allowed, because log lines contain them.
func IsText(data []byte) bool {
	if slices.ContainsFunc(data, func(c byte) bool { return c < ' ' && c != '\t' && c != '\n' && c != '\r' && c != 0x1b }) {
		return false
	}
	return utf8.Valid(data)
}
