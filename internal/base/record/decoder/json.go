package decoder

import "bytes"

var nonFinite = []string{"NaN", "Infinity", "-Infinity"}

// StandardJSON rewrites what common libraries write and read beyond the JSON standard. It drops a
// byte-order mark, and puts NaN, Infinity and -Infinity in quotes, as the JSON of Avro and Protobuf
// has them. It does not check the syntax, and the result may share the memory of text.
func StandardJSON(text []byte) []byte {
	return standardize(text, func(word string) string { return `"` + word + `"` })
}

// FiniteJSON is like StandardJSON, but has null for NaN and the infinities, as JavaScript does.
func FiniteJSON(text []byte) []byte {
	return standardize(text, func(string) string { return "null" })
}

func standardize(text []byte, replacement func(word string) string) []byte {
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	if !bytes.Contains(text, []byte("NaN")) && !bytes.Contains(text, []byte("Infinity")) {
		return text
	}
	var standard []byte
	quoted := false
	copied := 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			quoted = !quoted
		case quoted && c == '\\':
			i++
		case !quoted:
			if word := nonFiniteAt(text[i:]); word != "" {
				standard = append(standard, text[copied:i]...)
				standard = append(standard, replacement(word)...)
				copied = i + len(word)
				i = copied - 1
			}
		}
	}
	return append(standard, text[copied:]...)
}

func nonFiniteAt(text []byte) string {
	for _, word := range nonFinite {
		if len(text) >= len(word) && string(text[:len(word)]) == word {
			return word
		}
	}
	return ""
}
