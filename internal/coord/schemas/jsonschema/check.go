package jsonschema

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"chronik/internal/base/contain"
	"chronik/internal/base/jsonscan"
	"chronik/internal/base/record/decoder"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
)

// Check implements schema.Schema. The error names the field as a JSON pointer.
func (s *Schema) Check(payload []byte) error {
	shared := schema.Unlimited
	return s.CheckWithin(payload, &shared)
}

// CheckWithin is like Check, and takes its steps from a budget.
func (s *Schema) CheckWithin(payload []byte, shared *schema.Budget) (err error) {
	defer contain.Recover(&err)
	defer catch(&err)
	if err := cmp.Or(checkSize(payload), shared.Spend(decodeSteps+len(payload))); err != nil {
		return err
	}
	limit := min(schema.Budget(schema.StepsMax+stepsPerByte*len(payload)), *shared)
	b := budget{task: "validating the payload", limit: int(limit)}
	defer func() { err = cmp.Or(shared.Spend(b.steps+int(b.backtracking/stepTime)), err) }()
	refused := s.memory.Run(jsonscan.ValuesAtMost(payload)*valueBytes+len(payload), func() {
		invalid := jsontree.Visit(payload, schema.ValueDepthMax, func(v jsonscan.Value) {
			if f := b.check(s.root, v, nil); f != nil {
				err = errors.New(f.Error()) // f shares the payload's memory
			}
		})
		if invalid != nil {
			_, err = decode(payload, schema.ValueDepthMax) // for its message
		}
	})
	return cmp.Or(refused, err)
}

// valueBytes is the memory for checking one value: its node, and its place in a list of members or
// in a set.
const valueBytes = jsonscan.ValueBytes + 36

// AppendJSON implements schema.Schema. The payload need only be JSON, since Java's serializer does
// not validate by default, and it may be in a dialect that [decoder.StandardJSON] knows.
func (s *Schema) AppendJSON(dst, payload []byte) ([]byte, error) {
	if err := checkSize(payload); err != nil {
		return dst, err
	}
	if err := jsontree.CheckText(payload, schema.ValueDepthMax); err != nil {
		return dst, err
	}
	text := decoder.StandardJSON(payload)
	if !jsonscan.Valid(text) {
		return dst, fmt.Errorf("the text is not JSON: %v", json.Compact(new(bytes.Buffer), text))
	}
	return append(dst, jsonscan.Compact(text)...), nil
}

// AppendPayload implements schema.Schema.
func (s *Schema) AppendPayload(dst, text []byte, _ string) ([]byte, error) {
	if err := s.Check(text); err != nil {
		return dst, err
	}
	return s.AppendJSON(dst, text)
}

func checkSize(payload []byte) error {
	if len(payload) > schema.JSONBytesMax {
		return schema.Limit("the payload has more than %d bytes", schema.JSONBytesMax)
	}
	return nil
}

// failure says why a value is invalid. Unions discard most failures, so the text is built only when
// needed.
type failure struct {
	path   []string // the innermost step first
	format string
	args   []any
}

func fail(format string, args ...any) *failure { return &failure{format: format, args: args} }

func (f *failure) within(step string) *failure {
	f.path = append(f.path, step)
	return f
}

func (f *failure) Error() string {
	var path strings.Builder
	for _, step := range slices.Backward(f.path) {
		fmt.Fprintf(&path, "/%.100s", escape(step))
	}
	if len(f.path) == 0 {
		return "the value " + fmt.Sprintf(f.format, f.args...)
	}
	return "the field " + path.String() + " " + fmt.Sprintf(f.format, f.args...)
}

// evaluated holds the names or indexes that schemas have applied to. It is nil unless
// unevaluatedProperties or unevaluatedItems needs it.
type evaluated map[string]bool

func (e evaluated) addIndex(i int) {
	if e != nil {
		e[strconv.Itoa(i)] = true
	}
}

// checkDecoded is like check for a value in a schema.
func (b *budget) checkDecoded(n *node, v any) *failure {
	if n == nil {
		return nil
	}
	parsed := treeOf(v)
	b.spend(len(parsed.Raw()) / 64)
	return b.check(n, parsed, nil)
}

// check validates v and, if v is valid, adds what n has evaluated to outer.
func (b *budget) check(n *node, v jsonscan.Value, outer evaluated) *failure {
	if n == nil {
		return nil
	}
	b.enter()
	defer b.leave()
	if f := b.checkValue(n, v); f != nil {
		return f
	}
	var seen evaluated
	if outer != nil || n.unevaluatedProperties != nil || n.unevaluatedItems != nil {
		seen = evaluated{}
	}
	f := b.checkInPlace(n, v, seen)
	if f == nil && v.Is(jsonscan.Object) {
		f = b.checkObject(n, v, seen)
	} else if f == nil && v.Is(jsonscan.Array) {
		f = b.checkArray(n, v, seen)
	}
	if f == nil && outer != nil {
		b.spend(len(seen))
		maps.Copy(outer, seen)
	}
	return f
}

func (b *budget) identity(v jsonscan.Value) string {
	id := string(identical.Append(nil, v))
	b.spend(1 + len(id)/8)
	return id
}

// checkValue checks the keywords that have no schemas.
func (b *budget) checkValue(n *node, v jsonscan.Value) *failure {
	var number json.Number
	if v.Is(jsonscan.Number) {
		number = json.Number(v.Raw())
	}
	b.spend(len(number) / 32)
	t := typeOfValue(v)
	if n.excluded == typeAny {
		return fail("is not allowed")
	} else if n.excluded&t != 0 {
		return fail("must be %v, not %v", typeAny&^n.excluded, t)
	}
	if n.enum != nil {
		id := b.identity(v)
		if _, ok := n.enum[id]; !ok {
			return fail("is %.60s, which enum or const does not allow", id)
		}
	}
	for _, bound := range n.bounds {
		if bound.of&t != 0 && !bound.admits(b.measure(v)) {
			return fail("violates %s %.40s", bound.keyword, bound.text)
		}
	}
	if number != "" && n.multipleOf != "" {
		if b.spend(len(n.multipleOf) / 32); !toDecimal(number).multipleOf(toDecimal(n.multipleOf), b) {
			return fail("must be a multiple of %.40s", n.multipleOf)
		}
	}
	if t == typeString && n.pattern != nil && !n.pattern.matches(b.text(v), b) {
		return fail("must match the pattern %.100q", n.pattern.text)
	}
	return nil
}

// measure returns the quantity that bounds apply to: the number itself, or the size of another
// value.
func (b *budget) measure(v jsonscan.Value) decimal {
	switch v.Kind() {
	case jsonscan.String:
		return fromInt(utf8.RuneCountInString(b.text(v)))
	case jsonscan.Array:
		return fromInt(v.Len())
	case jsonscan.Object:
		return fromInt(len(b.members(nil, v)))
	}
	return toDecimal(json.Number(v.Raw()))
}

// text returns the content of a string, whose escapes are decoded each time.
func (b *budget) text(v jsonscan.Value) string {
	b.spend(len(v.Raw()) / 128)
	return v.Text()
}

func (b *budget) checkInPlace(n *node, v jsonscan.Value, seen evaluated) *failure {
	if n.branches != nil {
		return b.checkUnion(n, v, seen)
	}
	for _, m := range n.all {
		if f := b.check(m, v, seen); f != nil {
			return f
		}
	}
	if n.not != nil && b.check(n.not, v, nil) == nil {
		return fail("matches the schema under not")
	}
	if n.when == nil {
		return nil
	}
	if b.check(n.when, v, seen) == nil {
		return b.check(n.then, v, seen)
	}
	return b.check(n.otherwise, v, seen)
}

func (b *budget) checkUnion(n *node, v jsonscan.Value, seen evaluated) *failure {
	var deepest *failure // most likely the failure of the branch that the producer meant
	match := -1
	for i, branch := range n.branches {
		switch f := b.check(branch, v, seen); {
		case f != nil:
			if deepest == nil || len(f.path) > len(deepest.path) ||
				len(f.path) == len(deepest.path) && branch.excluded&typeOfValue(v) == 0 {
				deepest = f
			}
		case n.exactlyOne && match >= 0:
			return fail("matches the branches %d and %d of oneOf, but may match only one", match, i)
		case !n.exactlyOne && seen == nil:
			return nil
		default:
			match = i
		}
	}
	if match >= 0 {
		return nil
	}
	const note = ", and no other branch of the union matches"
	if !strings.HasSuffix(deepest.format, note) {
		deepest.format += note
	}
	return deepest
}

func (b *budget) checkObject(n *node, v jsonscan.Value, seen evaluated) *failure {
	visits := n.properties != nil || n.patternProperties != nil || n.additionalProperties != nil ||
		n.propertyNames != nil || n.dependentRequired != nil || n.unevaluatedProperties != nil
	if !visits && n.required == nil {
		return nil
	}
	var room [16]member
	object := b.members(room[:], v)
	for _, name := range n.required {
		b.spend(1 + len(name)/256)
		if !object.has(name) {
			return fail("is required").within(name)
		}
	}
	if !visits {
		return nil
	}
	for _, m := range object {
		if f := b.checkProperty(n, v, object, m, seen); f != nil {
			return f
		}
	}
	for _, m := range object {
		if n.unevaluatedProperties != nil && !seen[m.name] {
			if f := b.check(n.unevaluatedProperties, m.value, nil); f != nil {
				return f.within(m.name)
			}
			seen[m.name] = true
		}
	}
	return nil
}

func (b *budget) checkProperty(n *node, v jsonscan.Value, object members, property member, seen evaluated) *failure {
	name := property.name
	if n.propertyNames != nil && b.checkDecoded(n.propertyNames, name) != nil {
		return fail("has a name that propertyNames does not allow").within(name)
	}
	var room [2]*node
	for _, m := range n.propertyIn(room[:], name, b) {
		if f := b.check(m, property.value, nil); f != nil {
			return f.within(name)
		}
		if seen != nil {
			seen[name] = true
		}
	}
	for _, needed := range n.dependentRequired[name] {
		b.spend(1 + len(needed)/256)
		if !object.has(needed) {
			return fail("is required together with %.100q", name).within(needed)
		}
	}
	if dependent := n.dependentSchemas[name]; dependent != nil {
		return b.check(dependent, v, seen)
	}
	return nil
}

func (b *budget) checkArray(n *node, array jsonscan.Value, seen evaluated) *failure {
	for i, item := range indexed(array) {
		if n.item(i) == nil {
			break
		}
		if f := b.check(n.item(i), item, nil); f != nil {
			return f.within(strconv.Itoa(i))
		}
		seen.addIndex(i)
	}
	if n.uniqueItems {
		first := map[string]int{}
		for i, item := range indexed(array) {
			id := b.identity(item)
			if j, ok := first[id]; ok {
				return fail("equals item %d, but the items must be unique", j).within(strconv.Itoa(i))
			}
			first[id] = i
		}
	}
	if n.contains != nil {
		count := 0
		for i, item := range indexed(array) {
			if b.check(n.contains, item, nil) == nil {
				if count++; n.containsEvaluates {
					seen.addIndex(i)
				}
			}
		}
		if count < n.minContains {
			return fail("has %d items that match contains, but needs %d", count, n.minContains)
		} else if count > n.maxContains {
			return fail("has %d items that match contains, more than %d", count, n.maxContains)
		}
	}
	if n.unevaluatedItems == nil {
		return nil
	}
	for i, item := range indexed(array) {
		if index := strconv.Itoa(i); !seen[index] {
			if f := b.check(n.unevaluatedItems, item, nil); f != nil {
				return f.within(index)
			}
			seen[index] = true
		}
	}
	return nil
}

const (
	stepsPerByte    = 64          // the steps that a validation may take for each byte of a payload
	recursionMax    = 10_000      // the maximum nesting of schemas during a validation
	backtrackingMax = time.Second // the time limit for all backtracking patterns of one payload
	patternSizeMax  = 1 << 20     // the limit on the compiled instructions of all patterns in a schema

	// In a [schema.Budget], decoding a payload costs decodeSteps plus one step for each byte, and
	// matching a backtracking pattern costs one step for each stepTime.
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

// stop aborts the work with a panic that catch recovers. An ordinary failure would not do: inside
// the keywords "not" and "oneOf", it could turn into success.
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
