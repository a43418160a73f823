package schemas

import (
	"crypto/md5"
	"regexp"
	"sync"

	"chronik/internal/coord/schemas/schema"
)

// Other registries accept schemas that this one cannot parse, such as Protobuf with a hyphen in its
// package. Records name their IDs all the same, so the mode Import stores them. They are served as
// text, and a look-up finds them by their words.
//
// A registry can also hold content that would be a mistake in an ordinary request: a schema type
// from a plug-in, references that are circular or lead to a purged version, and invalid rules. An
// import marks its requests as verbatim, and the registry then stores them without these checks.
// Clients find such a version like any other.

// token matches a comment, or else captures a string, a word or any other character.
var token = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?s)//[^\r\n]*|/\*.*?\*/|("(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|\w+|\S)`)
})

// layoutsOfText returns the hashes by which a look-up finds a text that cannot be parsed. White
// space and comments do not count: Confluent's registry stores a text without them, and producers
// send their own.
func layoutsOfText(text string) *layouts {
	h := md5.New()
	for rest := text; ; {
		at := token().FindStringSubmatchIndex(rest)
		if at == nil {
			break
		}
		if at[2] >= 0 {
			h.Write([]byte(rest[at[2]:at[3]] + "\x00"))
		}
		rest = rest[at[1]:]
	}
	sum := [md5.Size]byte(h.Sum(nil))
	return &layouts{canonical: sum, plain: sum, normalized: sum}
}

// layouts returns the hashes of the proposed text that a look-up compares.
func (p *proposal) layouts() *layouts {
	if p.parsed == nil {
		return layoutsOfText(p.asked.Text)
	}
	return layoutsOf(p.parsed)
}

func knownType(t schema.Type) bool {
	return t == schema.Avro || t == schema.Protobuf || t == schema.JSON
}
