package avro

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"chronik/internal/base/cursor"
	"chronik/internal/coord/schemas/schema"
)

// valuesMax returns how many values a payload of that size may have. Nulls and records take no
// bytes, so the size alone does not bound the work.
func valuesMax(bytes int) int { return 1<<16 + 32*bytes }

// valueError says where in a value an error is.
type valueError struct {
	fields []string // the path to the value, innermost field first
	err    error
}

func (e *valueError) Unwrap() error { return e.err }

func (e *valueError) Error() string {
	if len(e.fields) == 0 {
		return e.err.Error()
	}
	path := slices.Clone(e.fields[:min(len(e.fields), 20)])
	slices.Reverse(path)
	return fmt.Sprintf("field %s: %v", strings.Join(path, "."), e.err)
}

// Check implements schema.Schema. It allocates only for an error.
func (s *Schema) Check(payload []byte) error {
	budget := schema.Unlimited
	return s.CheckWithin(payload, &budget)
}

// ValuesPerStep is the number of checked values that cost one step of a schema.Budget.
const ValuesPerStep = 4

// CheckWithin is like Check, and takes the steps for the values from a budget.
func (s *Schema) CheckWithin(payload []byte, budget *schema.Budget) error {
	if s.root.kind == kindBytes { // Confluent's serializers write no length
		return checkDecimal(s.root, payload)
	}
	values := int(min(schema.Budget(valuesMax(len(payload))), (*budget+1)*ValuesPerStep))
	c := checker{Cursor: cursor.LittleEndian(payload), values: values}
	c.value(s.root, 0)
	if err := budget.Spend((values - c.values) / ValuesPerStep); err != nil {
		return err
	}
	switch err := c.Err(); {
	case errors.Is(err, cursor.ErrShort):
		return &valueError{c.fields, errors.New("the payload ends before the Avro value is complete")}
	case err != nil:
		return &valueError{c.fields, err}
	case c.Len() > 0:
		return fmt.Errorf("%d bytes follow the value", c.Len())
	}
	return nil
}

type checker struct {
	cursor.Cursor
	values int      // how many more values may follow
	fields []string // the names of the fields that enclose the error
	// onUnion, if set, is called for each value of a union.
	onUnion func(branch)
}

func (c *checker) value(n *node, depth int) {
	if c.values--; c.values < 0 {
		c.Fail(schema.Limit("the payload has too many values that take no bytes"))
		return
	}
	switch n.kind {
	case kindBoolean:
		if b := c.Uint8(); b > 1 {
			c.Fail(fmt.Errorf("the byte %d is no boolean", b))
		}
	case kindInt:
		if i := c.Varint(); i < math.MinInt32 || i > math.MaxInt32 {
			c.Fail(fmt.Errorf("%d is too large for an int", i))
		}
	case kindLong:
		c.Varint()
	case kindFloat:
		c.Skip(4)
	case kindDouble:
		c.Skip(8)
	case kindBytes, kindFixed:
		if err := checkDecimal(n, content(&c.Cursor, n)); err != nil {
			c.Fail(err)
		}
	case kindString:
		c.string()
	case kindEnum:
		if i := c.Varint(); uint64(i) >= uint64(len(n.symbols)) {
			c.Fail(fmt.Errorf("the enum %s has no symbol with the index %d", n.name, i))
		}
	case kindUnion:
		if i := c.Varint(); uint64(i) >= uint64(len(n.branches)) {
			c.Fail(fmt.Errorf("the union has no branch with the index %d", i))
		} else {
			c.branch(branch{n, int(i)}, depth)
		}
	case kindRecord, kindArray, kindMap:
		c.nested(n, depth+1)
	}
}

func (c *checker) branch(b branch, depth int) {
	if c.onUnion != nil {
		c.onUnion(b)
	}
	c.value(b.node(), depth)
}

func checkDecimal(n *node, b []byte) error {
	if len(b) > digitsMax && n.logical.isDecimal() {
		return schema.Limit("a decimal has more than %d bytes", digitsMax)
	}
	return nil
}

func sized(c *cursor.Cursor) []byte { return c.Bytes(c.Count(uint64(c.Varint()), 1)) }

// content reads a value of the Avro type bytes or fixed.
func content(c *cursor.Cursor, n *node) []byte {
	if n.kind == kindFixed {
		return c.Bytes(n.size)
	}
	return sized(c)
}

func (c *checker) string() {
	if !utf8.Valid(sized(&c.Cursor)) {
		c.Fail(errors.New("the string is not UTF-8"))
	}
}

func errDepth() error {
	return schema.Limit("the value is nested deeper than %d levels", schema.ValueDepthMax)
}

func (c *checker) nested(n *node, depth int) {
	if depth > schema.ValueDepthMax {
		c.Fail(errDepth())
		return
	}
	for i := range n.fields {
		if c.value(n.fields[i].node, depth); c.Err() != nil {
			c.fields = append(c.fields, n.fields[i].name)
			return
		}
	}
	for n.element != nil {
		count, size := block(&c.Cursor)
		if count == 0 {
			return
		}
		before := c.Len()
		for ; count > 0 && c.Err() == nil; count-- {
			if n.kind == kindMap {
				c.string()
			}
			c.value(n.element, depth)
		}
		if size >= 0 && size != int64(before-c.Len()) {
			c.Fail(errors.New("a block of items does not have the size that it states"))
		}
	}
}

// block reads the start of a block of an array or a map. size is -1 unless the block states it.
func block(c *cursor.Cursor) (count uint64, size int64) {
	n := c.Varint()
	if n >= 0 {
		return uint64(n), -1
	}
	return uint64(-n), int64(c.Count(uint64(c.Varint()), 1))
}
