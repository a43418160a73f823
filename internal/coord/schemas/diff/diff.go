package diff

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/pmezard/go-difflib/difflib"

	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

// Side is one of two schemas. Only Name and Source are required.
type Side struct {
	Name              string
	Source            *schema.Source
	References        []schemas.Reference
	Metadata, RuleSet json.RawMessage
}

// Unified returns the differences in the unified format; "" if only the layout differs.
func Unified(from, to Side) string {
	text := hunks(compare(from.lines(), to.lines()))
	if text == "" {
		return ""
	}
	return "--- " + from.Name + "\n+++ " + to.Name + "\n" + text
}

// lines returns the schema in a canonical layout, if it can be parsed.
func (s Side) lines() []string {
	text := s.Source.Text
	if parsed, err := serde.Parse(s.Source); err == nil {
		text = parsed.Canonical()
	}
	text = LaidOut(text)
	for _, r := range s.References {
		text += fmt.Sprintf("reference %s=%s@%d\n", r.Name, r.Subject, r.Version)
	}
	if s.Metadata != nil {
		text += "metadata " + LaidOut(string(s.Metadata))
	}
	if s.RuleSet != nil {
		text += "rules " + LaidOut(string(s.RuleSet))
	}
	return difflib.SplitLines(strings.TrimSuffix(text, "\n"))
}

// indentationMax limits the bytes that LaidOut adds. Deep nesting can make a text 250 times longer.
const indentationMax = 8 << 20

// LaidOut formats a schema's text on several lines. Registries store JSON schemas on one line. A
// text stays as it is if its indentation would exceed indentationMax.
func LaidOut(text string) string {
	var indented bytes.Buffer
	if indentation(text) <= indentationMax && json.Indent(&indented, []byte(text), "", "  ") == nil {
		text = indented.String()
	}
	return strings.TrimSpace(text) + "\n"
}

// indentation returns an upper limit of the bytes that LaidOut puts before the lines of JSON.
func indentation(text string) (size int64) {
	depth, inString := int64(0), false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			inString = !inString
		case c == '\\':
			i++
		case inString:
		case c == '{', c == '[':
			depth++
			size += 2 * depth
		case c == '}', c == ']':
			depth--
			size += 2 * depth
		case c == ',':
			size += 2 * depth
		}
	}
	return size
}
