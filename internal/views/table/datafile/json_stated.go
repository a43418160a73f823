package datafile

import (
	"regexp"
	"sync"

	"github.com/parquet-go/jsonlite"
	"github.com/parquet-go/parquet-go"

	"chronik/internal/views/table/schema"
)

// prefer moves the columns whose types the user has declared before other columns of the same
// field.
func (l *layout) prefer(stated []*schema.Field) { prefer(l.fields, stated) }

func prefer(sources map[string][]*column, stated []*schema.Field) {
	for _, f := range stated {
		columns := sources[f.Source]
		for i, c := range columns {
			if !c.Holds(f) {
				continue
			}
			copy(columns[1:i+1], columns[:i])
			columns[0] = c
			c.prefer(f)
			break
		}
	}
}

// prefer applies the same order to the fields inside a column.
func (c *column) prefer(stated *schema.Field) {
	if c.Kind == schema.Struct {
		prefer(c.sources, stated.Fields)
		return
	}
	for i, child := range c.children {
		child.prefer(stated.Fields[i])
	}
}

var decimalText = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^-?[0-9]{1,80}(\.[0-9]{1,80})?$`)
})

// stated returns a JSON value as a decimal or a UUID. It reports false if the column cannot hold it
// without loss.
func stated(c *column, v *jsonlite.Value) (parquet.Value, bool) {
	text := ""
	switch {
	case v.Kind() == jsonlite.String:
		text = v.String()
	case v.Kind() == jsonlite.Number && c.Kind == schema.Decimal:
		text = string(v.Number())
	default:
		return parquet.Value{}, false
	}
	switch c.Kind {
	case schema.Decimal:
		if v.Kind() == jsonlite.String && !decimalText().MatchString(text) {
			return parquet.Value{}, false
		}
		unscaled, ok := schema.AsDecimal(text, c.Precision, c.Scale)
		if !ok {
			return parquet.Value{}, false
		}
		return decimalValue(unscaled, c.Precision), true
	case schema.UUID:
		id, ok := schema.AsUUID(text)
		return parquet.FixedLenByteArrayValue(id), ok
	}
	return parquet.Value{}, false
}
