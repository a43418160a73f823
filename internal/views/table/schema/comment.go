package schema

import (
	"fmt"
	"strconv"
	"strings"
)

// What Iceberg's schemas cannot say of a column is in its comment, which begins with one of these
// prefixes and the field's name. Notes follow, such as:
//
//	field "price"; is "shop.Order#3"; alias "shop.Order#cost"; copy of 14; long
//
// A column that has its field's name and needs no note has no comment.
const (
	inferredDoc = "JSON field "
	statedDoc   = "field "
)

// note is a kind of note, with the part of a column that it stores.
type note[T any] struct {
	prefix string
	value  *T
}

func (f *Field) nameNotes() []note[[]string] {
	return []note[[]string]{{"; is ", &f.Keys}, {"; alias ", &f.Aliases}, {"; record ", &f.Records}}
}

func (f *Field) idNotes() []note[int] {
	return []note[int]{{"; replaces ", &f.Replaces}, {"; copy of ", &f.CopyOf}, {"; next ", &f.Next}}
}

func (f *Field) flagNotes() []note[bool] {
	return []note[bool]{
		{"; integer", &f.Integer}, {"; long", &f.Long}, {"; pending", &f.Pending}, {"; inexact", &f.Inexact},
	}
}

func (f *Field) comment() string {
	var notes strings.Builder
	for _, n := range f.nameNotes() {
		for _, name := range *n.value {
			notes.WriteString(n.prefix + strconv.Quote(name))
		}
	}
	for _, n := range f.idNotes() {
		if *n.value != 0 {
			notes.WriteString(n.prefix + strconv.Itoa(*n.value))
		}
	}
	for _, n := range f.flagNotes() {
		if *n.value {
			notes.WriteString(n.prefix)
		}
	}
	switch {
	case f.Source == f.Name && notes.Len() == 0:
		return ""
	case f.Stated:
		return statedDoc + strconv.Quote(f.Source) + notes.String()
	}
	return inferredDoc + strconv.Quote(f.Source) + notes.String()
}

func (f *Field) parseComment(text string) (err error) {
	text, stated := strings.CutPrefix(text, statedDoc)
	text, inferred := strings.CutPrefix(text, inferredDoc)
	if !stated && !inferred {
		return nil
	}
	f.Stated = stated
	if f.Source, text, err = cutQuoted(text); err != nil {
		return err
	}
	for _, n := range f.nameNotes() {
		for strings.HasPrefix(text, n.prefix) {
			var name string
			if name, text, err = cutQuoted(text[len(n.prefix):]); err != nil {
				return err
			}
			*n.value = append(*n.value, name)
		}
	}
	for _, n := range f.idNotes() {
		if rest, ok := strings.CutPrefix(text, n.prefix); ok {
			text = strings.TrimLeft(rest, "0123456789")
			if *n.value, err = strconv.Atoi(strings.TrimSuffix(rest, text)); err != nil {
				return err
			}
		}
	}
	for _, n := range f.flagNotes() {
		text, *n.value = strings.CutPrefix(text, n.prefix)
	}
	if text != "" {
		return fmt.Errorf("%.40q is unexpected", text)
	}
	return nil
}

func cutQuoted(text string) (name, rest string, err error) {
	quoted, err := strconv.QuotedPrefix(text)
	if err != nil {
		return "", "", err
	}
	name, err = strconv.Unquote(quoted)
	return name, text[len(quoted):], err
}
