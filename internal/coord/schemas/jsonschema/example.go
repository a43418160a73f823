package jsonschema

import (
	"bytes"
	"cmp"
	"encoding/json"
	"math"
	"math/rand/v2"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/contain"
	"chronik/internal/coord/schemas/schema"
)

// Keywords such as not, oneOf and pattern make it too hard to derive a valid value, so this file
// guesses values and lets the validator judge them. The first guess is the one that people expect:
// the first branch, all properties, one item. If the validator refuses it, the next guesses choose
// at random. Each part of a value is validated as soon as it is made, so a difficult property does
// not discard its siblings. The seed is fixed: a schema always has the same example.

const (
	exampleGuesses      = 8    // the attempts at each part of a value
	exampleRestarts     = 50   // the attempts at the whole value
	exampleMadeMax      = 4000 // the limit on guesses between two restarts
	exampleRecursionMax = 3    // the limit on nested values of the same schema
	exampleDepthMax     = 32
)

// Example implements schema.Schema.
func (s *Schema) Example() (text []byte, err error) {
	defer contain.Recover(&err)
	defer catch(&err)
	e := exampler{
		budget: budget{task: "finding an example", limit: schema.StepsMax},
		random: rand.New(rand.NewPCG(1, 1)), open: map[*node]int{},
	}
	for range exampleRestarts {
		e.made = 0
		if v, ok := e.value([]*node{s.root}, 0); ok {
			var out bytes.Buffer
			encoder := json.NewEncoder(&out)
			encoder.SetEscapeHTML(false)
			err := encoder.Encode(v)
			return schema.Accepted(s, bytes.TrimSpace(out.Bytes()), err)
		}
		e.varies = true
	}
	return nil, schema.ErrNoExample
}

type exampler struct {
	budget
	random *rand.Rand
	varies bool          // choices are random
	made   int           // guesses since the last restart
	open   map[*node]int // counts the enclosing values to which each node applies
}

// choose returns a number below n: 0 in a first guess.
func (e *exampler) choose(n int) int {
	if !e.varies {
		return 0
	}
	return e.random.IntN(n)
}

// value returns a value that all nodes accept.
func (e *exampler) value(nodes []*node, depth int) (any, bool) {
	defer func(was bool) { e.varies = was }(e.varies)
	for range exampleGuesses {
		if e.made++; depth > exampleDepthMax || e.made > exampleMadeMax {
			break
		}
		var all []*node
		for _, n := range nodes {
			all = e.gather(all, n)
		}
		v, ok := e.guess(all, depth)
		if ok && !slices.ContainsFunc(nodes, func(n *node) bool { return e.checkDecoded(n, v) != nil }) {
			return v, true
		}
		e.varies = true
	}
	return nil, false
}

// gather appends n, and a choice of the nodes that apply to the same value.
func (e *exampler) gather(all []*node, n *node) []*node {
	if e.spend(1 + len(all)/16); n == nil || slices.Contains(all, n) {
		return all
	}
	all = append(all, n)
	chosen := slices.Clone(n.all)
	if len(n.branches) > 0 {
		i := e.choose(len(n.branches))
		if b := n.branches[i]; !e.varies && b != nil && b.excluded == typeAny&^typeNull { // null makes a poor example, so take another branch
			i = len(n.branches) - 1
		}
		chosen = append(chosen, n.branches[i])
	}
	if n.when != nil && e.choose(2) == 0 {
		chosen = append(chosen, n.when, n.then)
	} else if n.when != nil {
		chosen = append(chosen, n.otherwise)
	}
	for _, name := range sortedKeys(n.dependentSchemas) {
		if e.choose(2) == 0 {
			chosen = append(chosen, n.dependentSchemas[name])
		}
	}
	for _, m := range chosen {
		all = e.gather(all, m)
	}
	return all
}

func (e *exampler) guess(all []*node, depth int) (any, bool) {
	allowed, suggested, recursive := typeAny, types(0), false
	for _, n := range all {
		if e.open[n] == exampleRecursionMax {
			return nil, false
		}
		if n.enum != nil {
			keys := sortedKeys(n.enum)
			if e.spend(len(keys)); len(keys) == 0 {
				return nil, false
			}
			return n.enum[keys[e.choose(len(keys))]], true
		}
		if allowed &^= n.excluded; n.properties != nil || n.required != nil {
			suggested |= typeObject
		} else if n.items != nil || n.prefixItems != nil {
			suggested |= typeArray
		}
		recursive = recursive || e.open[n] > 0
	}
	for _, n := range all {
		e.open[n]++
		defer func() { e.open[n]-- }()
	}
	candidates := slices.DeleteFunc(
		[]types{suggested & typeObject, suggested & typeArray, typeString, typeFraction, typeInteger, typeBoolean, typeObject, typeArray, typeNull},
		func(t types) bool { return allowed&t == 0 })
	if len(candidates) == 0 {
		return nil, false
	}
	brief := recursive || e.made > schema.ExampleOptionalMax
	switch t := candidates[e.choose(len(candidates))]; t {
	case typeObject:
		return e.object(all, brief, depth+1)
	case typeArray:
		return e.array(all, brief, depth+1)
	case typeString:
		return e.string(all), true
	case typeInteger, typeFraction:
		return e.number(all, t)
	case typeBoolean:
		return e.choose(2) == 1, true
	}
	return nil, true
}

// limits returns the range of numbers, or of the sizes of another type, with its ends.
func limits(all []*node, of types) (least, most float64) {
	least, most = math.Inf(-1), math.Inf(1)
	for _, n := range all {
		for _, b := range n.bounds {
			if at, _ := b.text.Float64(); b.of&of != 0 && b.direction < 0 { // an infinity if out of range
				least = max(least, at)
			} else if b.of&of != 0 {
				most = min(most, at)
			}
		}
	}
	return least, most
}

// size returns the allowed size that is nearest to the wanted one.
func (e *exampler) size(all []*node, of types, wanted int) int {
	least, most := limits(all, of)
	n := int(min(max(min(float64(wanted), most), least, 0), schema.ExampleBytesMax))
	e.spend(n)
	return n
}

func (e *exampler) object(all []*node, brief bool, depth int) (any, bool) {
	object := map[string]any{}
	var add func(name string) bool
	add = func(name string) bool {
		if _, present := object[name]; present {
			return true
		}
		var nodes []*node
		var needed []string
		for _, n := range all {
			nodes, needed = append(nodes, n.property(name, &e.budget)...), append(needed, n.dependentRequired[name]...)
		}
		for _, n := range all {
			if nodes == nil && n.unevaluatedProperties != nil {
				nodes = []*node{n.unevaluatedProperties}
			}
		}
		v, ok := e.value(nodes, depth)
		if ok {
			object[name] = v
		}
		return ok && !slices.ContainsFunc(needed, func(other string) bool { return !add(other) })
	}
	var optional, invented []string
	for _, n := range all {
		if slices.ContainsFunc(n.required, func(name string) bool { return !add(name) }) {
			return nil, false
		}
		optional = append(optional, sortedKeys(n.properties)...)
		for _, p := range n.patternProperties {
			invented = append(invented, e.match(p.pattern))
		}
		// Also try the properties of branches and of "not": one of them may make such a schema
		// fail, as oneOf and not require.
		for _, rival := range append(slices.Clip(n.branches), n.not) {
			if rival != nil && e.choose(2) == 1 {
				invented = append(invented, sortedKeys(rival.properties)...)
			}
		}
		if n.propertyNames != nil {
			invented = append(invented, e.string(e.gather(nil, n.propertyNames)))
		}
	}
	e.spend(len(optional) + len(invented))
	for _, name := range optional {
		if !brief && e.made <= schema.ExampleOptionalMax && e.choose(2) == 0 {
			add(name) // ignore a failure: the object may be valid without this property
		}
	}
	least := e.size(all, typeObject, e.choose(3))
	for i := range least {
		invented = append(invented, "key"+strconv.Itoa(i+1))
	}
	for _, name := range append(optional, invented...) {
		if len(object) < least {
			add(name) // after a failure, the next name is tried
		}
	}
	return object, true
}

func (e *exampler) array(all []*node, brief bool, depth int) (any, bool) {
	wanted, contained := 0, 0
	for _, n := range all {
		if n.contains != nil {
			contained = max(contained, n.minContains)
		}
		if !brief {
			wanted = max(wanted, 1, len(n.prefixItems))
		}
	}
	if e.varies && !brief {
		wanted = e.choose(wanted + 3)
	}
	array := []any{}
	defer func(was bool) { e.varies = was }(e.varies)
	for i := range e.size(all, typeArray, max(wanted, contained)) {
		var nodes []*node
		for _, n := range all {
			if nodes = append(nodes, cmp.Or(n.item(i), n.unevaluatedItems)); i < n.minContains && e.choose(4) < 3 {
				nodes = append(nodes, n.contains)
			}
			e.varies = e.varies || n.uniqueItems && i > 0
		}
		v, ok := e.value(nodes, depth)
		if !ok {
			break // the array may be valid without it
		}
		array = append(array, v)
	}
	return array, true
}

func (e *exampler) number(all []*node, t types) (any, bool) {
	least, most := limits(all, typeNumber)
	step := 1.0
	if t == typeFraction && e.varies {
		step = min(0.5, (most-least)/4)
	}
	for _, n := range all {
		if multiple, err := n.multipleOf.Float64(); err == nil && (step == 1 || e.choose(2) == 0) {
			step = multiple
		}
	}
	x := min(max(0, least), most)
	if step > 0 {
		offsets := []float64{0, 1, -1, 2, -2, 3, -3, 4, -4}
		x = step * (math.Ceil(x/step) + offsets[e.choose(len(offsets))])
	}
	// 15 digits drop the error of a product such as 3 × 0.1.
	return json.Number(strconv.FormatFloat(x, 'g', 15, 64)), !math.IsInf(x, 0) && !math.IsNaN(x)
}

// formatExamples has values for the keyword format, which consumers may validate. The keys are
// identities.
var formatExamples = map[string]string{
	`"date-time"`: "2026-01-01T00:00:00Z", `"date"`: "2026-01-01", `"time"`: "00:00:00Z", `"duration"`: "P1D",
	`"email"`: "name@example.com", `"hostname"`: "example.com", `"uri"`: "https://example.com/",
	`"ipv4"`: "192.0.2.1", `"ipv6"`: "2001:db8::1", `"uuid"`: schema.ExampleUUID,
}

func (e *exampler) string(all []*node) string {
	text := "text"
	if e.varies {
		text = strconv.FormatInt(int64(e.choose(36)), 36) + text[:e.choose(4)]
	}
	for _, n := range all {
		if formatted := formatExamples[n.opaque["format"]]; formatted != "" && e.choose(2) == 0 {
			text = formatted
		} else if n.pattern != nil && e.choose(4) < 3 {
			text = e.match(n.pattern)
		}
	}
	runes := []rune(text)
	size := e.size(all, typeString, len(runes))
	if len(runes) == 0 {
		runes = []rune{'a'}
	}
	for len(runes) < size { // many patterns end with a repetition
		runes = append(runes, runes[len(runes)-1])
	}
	return string(runes[:size])
}

// match returns a text that probably matches a pattern; "" if Go cannot parse the pattern.
func (e *exampler) match(p *pattern) string {
	e.spend(p.size)
	tree, err := syntax.Parse(withoutJavaClasses(p.text), syntax.Perl)
	if err != nil {
		return ""
	}
	var text strings.Builder
	e.writeMatch(&text, tree)
	return text.String()
}

func (e *exampler) writeMatch(text *strings.Builder, re *syntax.Regexp) {
	e.spend(1 + len(re.Rune))
	parts, times := re.Sub, 1
	switch re.Op {
	case syntax.OpLiteral:
		text.WriteString(string(re.Rune))
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		text.WriteByte('a')
	case syntax.OpCharClass:
		text.WriteRune(e.member(re.Rune))
	case syntax.OpAlternate:
		parts = parts[e.choose(len(parts)):][:1]
	case syntax.OpQuest:
		times = e.choose(2)
	case syntax.OpStar, syntax.OpPlus:
		times += e.choose(4)
	case syntax.OpRepeat:
		if times = re.Min + e.choose(4); re.Max >= 0 {
			times = min(times, re.Max)
		}
	}
	for range times {
		for _, part := range parts {
			e.writeMatch(text, part)
		}
	}
}

// member returns a character of a class, given as the ends of ranges. It prefers readable ones.
func (e *exampler) member(ranges []rune) rune {
	var readable []rune
	for _, r := range "abcdefABCDEF1234567890" {
		for pair := range slices.Chunk(ranges, 2) {
			if pair[0] <= r && r <= pair[1] {
				readable = append(readable, r)
			}
		}
	}
	if len(ranges) == 0 { // nothing matches
		return 'a'
	} else if len(readable) == 0 {
		return ranges[0]
	}
	return readable[e.choose(len(readable))]
}
