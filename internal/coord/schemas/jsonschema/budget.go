package jsonschema

import (
	"time"

	"chronik/internal/coord/schemas/schema"
)

const (
	stepsPerByte    = 64          // the steps that a validation may take for each byte of a payload
	recursionMax    = 10_000      // schemas that apply within one another
	backtrackingMax = time.Second // for all patterns of one payload that need backtracking
	patternSizeMax  = 1 << 20     // instructions of all patterns of a schema

	// In a [schema.Budget], decoding takes decodeSteps and one for each byte, and backtracking
	// takes one for each stepTime.
	decodeSteps = 16
	stepTime    = 64 * time.Nanosecond
)

// budget limits the work of one parse, validation or comparison.
type budget struct {
	task         string
	steps, limit int
	depth        int
	backtracking time.Duration
}

func (b *budget) spend(steps int) {
	if b.steps += steps; b.steps > b.limit {
		stop(schema.Limit("%s takes more than %d steps; use fewer or smaller unions and patterns", b.task, b.limit))
	}
}

func (b *budget) enter() {
	b.spend(1)
	if b.depth++; b.depth > recursionMax {
		stop(schema.Limit("%s goes deeper than %d schemas", b.task, recursionMax))
	}
}

func (b *budget) leave() { b.depth-- }

type stopped struct{ err error }

// stop ends the work at once. Below not or oneOf, an ordinary failure could turn into success.
func stop(err error) { panic(stopped{err}) }

// catch is deferred by the exported functions, and returns the error of stop.
func catch(err *error) {
	switch p := recover().(type) {
	case nil:
	case stopped:
		*err = p.err
	default:
		panic(p)
	}
}
