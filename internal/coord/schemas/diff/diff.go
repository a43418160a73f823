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

// LaidOut formats a schema's text on several lines. Registries store JSON schemas on one line.
func LaidOut(text string) string {
	var indented bytes.Buffer
	if json.Indent(&indented, []byte(text), "", "  ") == nil {
		text = indented.String()
	}
	return strings.TrimSpace(text) + "\n"
}
