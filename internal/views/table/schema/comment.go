package schema

import (
	"fmt"
	"strconv"
	"strings"
)

// What Iceberg's schemas cannot say of a column is in its comment, which begins with one of these
// prefixes and the field's name. Notes follow, such as:
//
//	field "price"; is "shop.Order#3"; alias "shop.Order#cost"; long
//
// A column that has its field's name and needs no note has no comment.
const (
	inferredDoc = "JSON field "
	statedDoc   = "field "
	integerNote = "; integer"
	longNote    = "; long"
)

// note is a kind of note that has a name as its argument.
type note struct {
	prefix string
	names  *[]string
}

func (f *Field) notes() []note {
	return []note{{"; is ", &f.Keys}, {"; alias ", &f.Aliases}, {"; record ", &f.Records}}
}

func (f *Field) comment() string {
	var notes strings.Builder
	for _, n := range f.notes() {
		for _, name := range *n.names {
			notes.WriteString(n.prefix + strconv.Quote(name))
		}
	}
	if f.Integer {
		notes.WriteString(integerNote)
	}
	if f.Long {
		notes.WriteString(longNote)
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
	for _, n := range f.notes() {
		for strings.HasPrefix(text, n.prefix) {
			var name string
			if name, text, err = cutQuoted(text[len(n.prefix):]); err != nil {
				return err
			}
			*n.names = append(*n.names, name)
		}
	}
	text, f.Integer = strings.CutPrefix(text, integerNote)
	if text, f.Long = strings.CutPrefix(text, longNote); text != "" {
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
