package serde

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"chronik/internal/base/jsonscan"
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
	out      []byte
	end      int // the length of out at which it gives up
}

// respell returns a text with its values in the forms that the schema reads; nil if none differs.
func respell(s schema.Schema, text []byte, message string, n *dates.Notation) ([]byte, error) {
	typed, ok := s.(schema.Typed)
	if !ok {
		return nil, nil
	}
	const usualGrowth = 2
	var w speller
	var err error
	refused := typed.Memory().WriteJSON(jsontree.TreeBytes(text), usualGrowth*len(text), func(most int) bool {
		w = speller{schema: typed, message: message, notation: n, end: most}
		// Visit fails only for a text that is no valid JSON, and then calls nothing. So nothing is
		// respelled, and the caller keeps the schema's own error for that text.
		_ = jsontree.Visit(text, schema.ValueDepthMax, func(v jsonscan.Value) {
			if _, isProtobuf := s.(*protobuf.Schema); isProtobuf && message == "" {
				url, _ := v.MemberText("@type")
				w.message = url[strings.LastIndexByte(url, '/')+1:]
			}
			err = w.write(v, nil)
		})
		return len(w.out) <= most
	})
	if err = cmp.Or(refused, err); err != nil || !w.changed {
		return nil, err
	}
	return w.out, nil
}

func (w *speller) write(v jsonscan.Value, path []string) error {
	raw := v.Raw()
	switch {
	case len(w.out) > w.end:
		return nil
	case v.Is(jsonscan.String) || v.Is(jsonscan.Number):
		return w.scalar(v, w.schema.Field(path, w.message))
	case v.Empty():
		w.out = append(w.out, raw...)
		return nil
	}
	w.out = append(w.out, raw[0])
	start := len(w.out)
	path = append(path, schema.Element)
	for item := range v.Items {
		w.out = jsontree.Comma(w.out, len(w.out)-start)
		if v.Is(jsonscan.Object) {
			path[len(path)-1] = item.Name()
			w.out = append(jsontree.AppendString(w.out, item.Name()), ':')
		}
		if err := w.write(item, path); err != nil && v.Is(jsonscan.Object) {
			return fmt.Errorf("%s: %w", item.Name(), err)
		} else if err != nil {
			return err
		}
	}
	w.out = append(w.out, raw[len(raw)-1])
	return nil
}

func (w *speller) scalar(v jsonscan.Value, f schema.Field) error {
	switch text := v.Text(); {
	case f.Decimal:
		object, ok := protobuf.DecimalJSON(text, f.Scale)
		if !ok {
			return errors.New("want a decimal number such as 12.50, not " + v.String())
		}
		w.out, w.changed = append(w.out, object...), true
	case f.TimeLayout != "" && !f.Text && v.Is(jsonscan.String) && !dates.IsInteger(text):
		formatted, err := w.notation.Field(f.TimeLayout, strings.Clone(text)) // a notation may keep it
		w.out, w.changed = jsontree.AppendString(w.out, formatted), w.changed || formatted != text
		return err
	default:
		w.out = append(w.out, v.Raw()...)
	}
	return nil
}
