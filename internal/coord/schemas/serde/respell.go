package serde

import (
	"errors"
	"fmt"
	"strings"

	"chronik/internal/base/record/dates"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/protobuf"
	"chronik/internal/coord/schemas/schema"
)

// speller rewrites values that JSON has as a cell of a CSV file would have them: times such as
// "2026-03-14 08:00:00+00:00", and numbers for Protobuf's decimals.
type speller struct {
	schema   schema.Typed
	message  string
	notation *dates.Notation
	changed  bool
}

// respell returns a text with its values in the forms that the schema reads; nil if none differs.
func respell(s schema.Schema, text []byte, message string, n *dates.Notation) ([]byte, error) {
	typed, ok := s.(schema.Typed)
	if !ok {
		return nil, nil
	}
	tree, err := jsontree.Parse(text, schema.ValueDepthMax)
	if err != nil {
		return nil, nil // the schema has explained it
	}
	if _, isProtobuf := s.(*protobuf.Schema); isProtobuf && message == "" {
		url, _ := tree.MemberText("@type")
		message = url[strings.LastIndexByte(url, '/')+1:]
	}
	w := speller{schema: typed, message: message, notation: n}
	if err := w.visit(&tree, nil); err != nil || !w.changed {
		return nil, err
	}
	asWritten := func(dst []byte, number string) []byte { return append(dst, number...) }
	return tree.Append(nil, jsontree.Style{Number: asWritten}), nil
}

func (w *speller) visit(v *jsontree.Value, path []string) error {
	if v.Kind == jsontree.String || v.Kind == jsontree.Number {
		return w.scalar(v, w.schema.Field(path, w.message))
	}
	for i := range v.Items {
		item := &v.Items[i]
		name := item.Key
		if v.Kind == jsontree.Array {
			name = schema.Element
		}
		if err := w.visit(item, append(path, name)); err != nil && v.Kind == jsontree.Object {
			return fmt.Errorf("%s: %w", name, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (w *speller) scalar(v *jsontree.Value, f schema.Field) error {
	switch {
	case f.Decimal:
		object, ok := protobuf.DecimalJSON(v.Text, f.Scale)
		if !ok {
			return errors.New("want a decimal number such as 12.50, not " + v.String())
		}
		key := v.Key
		*v = jsontree.Scan(object)
		v.Key, w.changed = key, true
	case f.TimeLayout != "" && !f.Text && v.Kind == jsontree.String && !dates.IsInteger(v.Text):
		formatted, err := w.notation.Field(f.TimeLayout, v.Text)
		w.changed = w.changed || formatted != v.Text
		v.Text = formatted
		return err
	}
	return nil
}
