package schema

import (
	"errors"
	"fmt"
)

// The limits of [Schema.Example].
const (
	ExampleOptionalMax = 500      // values after which an example gets only its required parts
	ExampleStepsMax    = 50_000   // values that are tried
	ExampleBytesMax    = 32 << 10 // the size of the example's JSON
)

// ExampleUUID is the UUID in examples.
const ExampleUUID = "123e4567-e89b-42d3-a456-426614174000"

// ErrNoExample is returned by [Schema.Example] if it finds no value.
var ErrNoExample = errors.New("no example was found: the schema's values are too large or too constrained, or it has none")

// Accepted returns example if the schema can encode it, and otherwise an error. err is the error,
// if any, from making the example.
func Accepted(s Schema, example []byte, err error) ([]byte, error) {
	if err == nil && len(example) > ExampleBytesMax {
		return nil, ErrNoExample
	}
	if err == nil {
		_, err = s.AppendPayload(nil, example, "")
	}
	if err != nil {
		return nil, fmt.Errorf("make an example: %w", err)
	}
	return example, nil
}
