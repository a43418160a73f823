package avro

import (
	"errors"

	"github.com/twmb/avro"

	registry "chronik/internal/coord/schemas/avro"
	"chronik/internal/coord/schemas/schema"
)

// The library makes an object of each value, and cannot stop at a limit. So the registry's checker,
// which allocates nothing, first counts the values of a large record.

type budgeted interface {
	CheckWithin(payload []byte, budget *schema.Budget) error
}

func counterOf(s *avro.Schema) budgeted {
	parsed, err := registry.Parse(&schema.Source{Type: schema.Avro, Text: string(s.Canonical())})
	if err != nil {
		return nil
	}
	return parsed.(budgeted)
}

// tooLarge reports whether a record has more than valuesMax values; 0 is no limit.
func (d *Decoder) tooLarge(encoded []byte, valuesMax int) bool {
	const valuesPerByte = 8 // records take no bytes of their own
	if valuesMax == 0 || len(encoded)*valuesPerByte <= valuesMax || d.counter() == nil {
		return false
	}
	budget := schema.Budget(valuesMax / registry.ValuesPerStep)
	return errors.Is(d.counter().CheckWithin(encoded, &budget), schema.ErrLimit) && budget <= 0
}
