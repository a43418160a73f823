package typed

import (
	"errors"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/base/record"
	"chronik/internal/views/table/schema"
)

// Decoder decodes the values of one schema. It is safe for concurrent use.
type Decoder interface {
	// Columns returns the columns of a value, without IDs.
	Columns() []*schema.Field
	// Decode returns one Value for each column. The values point into the arena and into encoded.
	// It reports whether the columns hold the whole value. An error means that the value does not
	// match the schema.
	Decode(a *Arena, encoded []byte) (values []Value, complete bool, err error)
}

// Source finds the schema of a record's value.
type Source interface {
	// Find returns the decoder, and the bytes to decode; a nil decoder stands for JSON. The error
	// is ErrNoSchema if the value has no schema. After any other error, the record cannot be
	// written yet.
	Find(r *record.Record) (d Decoder, encoded []byte, err error)
}

// ErrNoSchema is returned for a value that names no schema, or one that does not exist.
var ErrNoSchema = errors.New("the value has no schema")

// One is the source of a topic whose values all have the same schema.
type One struct{ Decoder }

// Find implements Source.
func (o One) Find(r *record.Record) (Decoder, []byte, error) { return o.Decoder, r.Value, nil }

// Value is the content of one column for a record's value. The zero value is null.
type Value struct {
	Scalar parquet.Value // a decimal has the bytes of its unscaled integer, the highest first
	// Items are the fields of a struct, the elements of a list, or the alternating keys and values
	// of a map. Items is empty but not nil if there are none.
	Items []Value
}

// Null reports whether the value is null.
func (v *Value) Null() bool { return v.Items == nil && v.Scalar.IsNull() }

// Arena provides the memory for the values of one record.
type Arena struct {
	all  []Value
	used int
}

const arenaMin = 256

// Make returns n null values.
func (a *Arena) Make(n int) []Value {
	if a.used+n > len(a.all) { // values in use keep the old memory
		a.all, a.used = make([]Value, max(arenaMin, 2*len(a.all), n)), 0
	}
	a.used += n
	return a.all[a.used-n : a.used : a.used]
}

// Reset makes the memory available again.
func (a *Arena) Reset() {
	clear(a.all[:a.used])
	a.used = 0
}
