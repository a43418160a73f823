package state

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"chronik/internal/base/config"
	"chronik/internal/base/textfile"
	"chronik/internal/base/units"
)

// The limits of a file.
const (
	// BytesMax limits the file, and the schemas in the files that it names.
	BytesMax = 32 << 20
	// expandedMax limits the size of the text after aliases are expanded. Each value counts as its
	// length plus valueCost.
	expandedMax = 256 << 20
	valueCost   = 64
	errorsShown = 20
)

// reader collects the errors of a file, so that one run shows them all.
type reader struct {
	file        string
	errs        []error
	failures    int
	files       []string // other files that this file refers to
	schemaBytes int
}

// value is a node of the syntax tree, never an alias. Its node is nil if the field is absent.
type value struct {
	*yaml.Node
	Place
}

func (r *reader) fail(v value, format string, args ...any) {
	if r.failures++; r.failures <= errorsShown {
		r.errs = append(r.errs, v.Errorf(format, args...))
	}
}

func (r *reader) err() error {
	if more := r.failures - errorsShown; more > 0 {
		return errors.Join(append(r.errs, fmt.Errorf("and %d more errors", more))...)
	}
	return errors.Join(r.errs...)
}

// parse returns the only document of a file.
func (r *reader) parse(text []byte) (*yaml.Node, error) {
	text, err := textfile.Decode(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.file, err)
	}
	// The library builds the whole tree, about 200 bytes for each value, before it can be measured.
	if bytes.Count(text, []byte(","))+bytes.Count(text, []byte("\n"))+bytes.Count(text, []byte("- ")) > expandedMax/valueCost {
		return nil, fmt.Errorf("%s has more than %d lines and items; split it", r.file, expandedMax/valueCost)
	}
	line := 0
	for l := range bytes.Lines(text) {
		at := Place{File: r.file, Line: line + 1}
		if line++; !utf8.Valid(l) {
			return nil, at.Errorf("the text is not UTF-8; save the file as UTF-8")
		}
		if bytes.ContainsFunc(l, func(c rune) bool { return unicode.IsControl(c) && !unicode.IsSpace(c) }) {
			return nil, at.Errorf("the line has a control character; remove it")
		}
	}
	var root *yaml.Node
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var document yaml.Node
		switch err := decoder.Decode(&document); {
		case err == io.EOF && root == nil:
			return nil, fmt.Errorf("%s is empty: want sections such as topics, or {} for none", r.file)
		case err == io.EOF:
			_, err := r.expandedSize(root, map[*yaml.Node]int{})
			return root, err
		case err != nil:
			return nil, r.syntaxError(err, text)
		case isNull(document.Content[0]):
		case root != nil:
			return nil, Place{File: r.file, Line: document.Line}.Errorf(
				"a second document begins; join the documents, or apply them as separate files")
		default:
			root = document.Content[0]
		}
	}
}

// syntaxError gives an error of the library its place and, for common mistakes, the remedy.
func (r *reader) syntaxError(err error, text []byte) error {
	at, message := Place{File: r.file, Line: 1}, strings.TrimPrefix(err.Error(), "yaml: ")
	if m := regexp.MustCompile(`(?s)^line (\d+): (.*)`).FindStringSubmatch(message); m != nil {
		at.Line, _ = strconv.Atoi(m[1])
		message = m[2]
	} else if m := regexp.MustCompile(`^unknown anchor '(.*)'`).FindStringSubmatch(message); m != nil {
		before, _, _ := bytes.Cut(text, []byte("*"+m[1]))
		at.Line += bytes.Count(before, []byte("\n"))
	}
	switch {
	case strings.Contains(message, "alphabetic or numeric"), strings.Contains(message, "unknown anchor"):
		message += `; a name that begins with * or & needs quotes: "*"`
	case strings.Contains(message, "cannot start any token"):
		message += "; indent with spaces, not tabs, and quote values that begin with @, % or `"
	case strings.Contains(message, "did not find expected"):
		message += "; check the indentation, brackets and quotes from this line on"
	}
	return at.Errorf("invalid YAML: %s", message)
}

// expandedSize refuses a tree that aliases make endless or huge, without expanding it. sizes has
// the nodes with anchors that have been measured.
func (r *reader) expandedSize(n *yaml.Node, sizes map[*yaml.Node]int) (int, error) {
	at := Place{File: r.file, Line: n.Line}
	if n.Kind == yaml.AliasNode {
		if sizes[n.Alias] <= 0 {
			return 0, at.Errorf("the alias *%s is inside its own anchor, or names one of another document", n.Value)
		}
		return sizes[n.Alias], nil
	}
	if n.Style&yaml.TaggedStyle != 0 && !slices.Contains(plainTags, n.Tag) {
		return 0, at.Errorf("the tag %s is not supported; quote a value that begins with !", n.Tag)
	}
	size := valueCost + len(n.Value)
	for _, child := range n.Content {
		more, err := r.expandedSize(child, sizes)
		if err != nil {
			return 0, err
		}
		if size += more; size > expandedMax {
			at.Line = child.Line
			return 0, at.Errorf("with its aliases replaced, the file has more than %d values or %d MiB; split it",
				expandedMax/valueCost, expandedMax>>20)
		}
	}
	if n.Anchor != "" {
		sizes[n] = size
	}
	return size, nil
}

var plainTags = []string{"!!str", "!!int", "!!float", "!!bool", "!!null", "!!map", "!!seq", "!!merge"}

func isNull(n *yaml.Node) bool { return n == nil || n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// child returns a node below v.
func (v value) child(n *yaml.Node, line int, field string) value {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	return value{n, Place{v.File, line, strings.TrimPrefix(v.Field+field, ".")}}
}

// entry is a key of a mapping with its value.
type entry struct {
	name string
	value
}

// entries returns the entries of a mapping, and then those that it merges with <<.
func (r *reader) entries(v value) (all []entry) {
	if isNull(v.Node) {
		return nil
	}
	if v.Kind != yaml.MappingNode {
		r.fail(v, "want entries of the form NAME: VALUE, not %s", describe(v))
		return nil
	}
	lines := map[string]int{}
	var merged []entry
	for pair := range slices.Chunk(v.Content, 2) {
		key := v.child(pair[0], pair[0].Line, "")
		e := entry{key.Value, v.child(pair[1], pair[0].Line, fmt.Sprintf(".%.250s", key.Value))}
		switch first, twice := lines[e.name]; {
		case key.Kind != yaml.ScalarNode:
			r.fail(key, "want a name before the colon, not %s", describe(key))
		case twice:
			r.fail(e.value, "already given in line %d", first)
		case key.Tag == "!!merge":
			e.Field = v.Field
			for _, source := range r.items(e.value) {
				source.Field = v.Field
				merged = append(merged, r.entries(source)...)
			}
		default:
			all = append(all, e)
		}
		lines[e.name] = pair[0].Line
	}
	for _, e := range merged {
		if _, given := lines[e.name]; !given {
			all, lines[e.name] = append(all, e), e.Place.Line
		}
	}
	return all
}

// fields returns the entries of a mapping that has only the given names.
func (r *reader) fields(v value, names ...string) map[string]value {
	found := map[string]value{}
	for _, e := range r.entries(v) {
		switch {
		case slices.Contains(names, e.name):
			found[e.name] = e.value
		case v.Field == "" && strings.HasPrefix(e.name, "x-"): // a place for anchors, as in compose files
		default:
			r.fail(e.value, "unknown field; want %s", strings.Join(names, ", "))
		}
	}
	return found
}

// items returns the items of a list. A single value is a list of one.
func (r *reader) items(v value) (all []value) {
	if isNull(v.Node) || v.Kind == yaml.MappingNode && len(v.Content) == 0 {
		return nil
	}
	if v.Kind != yaml.SequenceNode {
		return []value{v}
	}
	for i, n := range v.Content {
		all = append(all, v.child(n, n.Line, fmt.Sprintf("[%d]", i)))
	}
	return all
}

func describe(v value) string {
	switch v.Kind {
	case yaml.MappingNode:
		return "a mapping"
	case yaml.SequenceNode:
		return "a list"
	}
	return fmt.Sprintf("%.60q", v.Value)
}

// text returns a value as it is written, whatever type YAML would give it. ok is false if the
// field is absent or wrong.
func (r *reader) text(v value) (_ string, ok bool) {
	switch {
	case v.Node == nil:
	case isNull(v.Node):
		r.fail(v, "the value is missing; give one, in quotes if it is the word null, or remove the line")
	case v.Kind != yaml.ScalarNode:
		r.fail(v, "want a single value, not %s", describe(v))
	case v.Style == 0 && strings.Trim(strings.TrimSpace(v.Value), "\u200b\ufeff") != v.Value:
		r.fail(v, "%+.60q begins or ends with an invisible character; remove it, or quote the value", v.Value)
	default:
		return v.Value, true
	}
	return "", false
}

// name is like text, for a value that cannot be empty.
func (r *reader) name(v value) string {
	text, ok := r.text(v)
	if ok && text == "" {
		r.fail(v, "the value is empty")
	}
	return text
}

func (r *reader) names(v value) (all []string) {
	for _, item := range r.items(v) {
		if name := r.name(item); name != "" {
			all = append(all, name)
		}
	}
	return all
}

func (r *reader) boolean(v value) (is, ok bool) {
	text, ok := r.text(v)
	if !ok {
		return false, false
	}
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "yes", "on":
		return true, true
	case "false", "no", "off":
		return false, true
	}
	r.fail(v, "want true or false, not %s", describe(v))
	return false, false
}

func (r *reader) flag(v value) bool {
	is, _ := r.boolean(v)
	return is
}

var decimal = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[-+]?(\d+(_\d+)*(\.\d*)?|\.\d+)([eE][-+]?\d{1,3})?$`)
})

// number returns the exact value of a decimal number; nil if the field is absent or wrong.
func (r *reader) number(v value) *big.Rat {
	text, ok := r.text(v)
	text = strings.TrimSpace(text)
	switch digits := strings.TrimLeft(text, "+-"); {
	case !ok:
	case len(text) > 400 || !decimal().MatchString(text):
		r.fail(v, "want a decimal number, not %s", describe(v))
	case len(digits) > 1 && digits[0] == '0' && !strings.ContainsAny(digits[1:2], ".eE"):
		r.fail(v, "%s is octal in some versions of YAML, and decimal in others; remove the leading zero", text)
	default:
		n, _ := new(big.Rat).SetString(strings.ReplaceAll(text, "_", ""))
		return n
	}
	return nil
}

func (r *reader) integer(v value) (_ int64, ok bool) {
	switch n := r.number(v); {
	case n == nil:
	case !n.IsInt(), thousands().MatchString(v.Value):
		r.fail(v, "want a whole number without a decimal point, not %s", v.Value)
	case !n.Num().IsInt64():
		r.fail(v, "%s is out of range: the largest number is 9223372036854775807", v.Value)
	default:
		return n.Num().Int64(), true
	}
	return 0, false
}

// thousands matches numbers such as 60.000, which is sixty thousand in many countries.
var thousands = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\.000\s*$`) })

// count returns a number from 1 to highest; 0 if the field is absent or wrong.
func (r *reader) count(v value, highest int64) int {
	n, ok := r.integer(v)
	if ok && (n < 1 || n > highest) {
		r.fail(v, "%d is out of range, want 1 to %d", n, highest)
		return 0
	}
	return int(n)
}

func (r *reader) fraction(v value) (_ float64, ok bool) {
	n := r.number(v)
	if n == nil {
		return 0, false
	}
	f, _ := n.Float64()
	return f, true
}

// plain returns the value of a key or quota, with a duration or size converted to a plain number.
// The value is absent if its unit is wrong.
func (r *reader) plain(name string, v value) value {
	if v.Node == nil || v.Kind != yaml.ScalarNode {
		return v
	}
	node, err := *v.Node, error(nil) // convert a copy: via a YAML anchor, keys with other units may share it
	if node.Value, err = units.Plain(name, v.Value); err != nil {
		r.fail(v, "%v", err)
		v.Node = nil
		return v
	}
	v.Node = &node
	return v
}

// setting returns the value of a configuration key in the form that nodes take.
func (r *reader) setting(k *config.Key, v value) (text string, ok bool) {
	switch v = r.plain(k.Name, v); {
	case k.Type == config.Boolean:
		is, ok := r.boolean(v)
		return strconv.FormatBool(is), ok
	case k.Type == config.Int, k.Type == config.Short, k.Type == config.Long:
		n, ok := r.integer(v)
		return strconv.FormatInt(n, 10), ok
	case k.Type == config.Double:
		f, ok := r.fraction(v)
		return Decimal(f), ok
	case k.Type == config.List && v.Kind == yaml.SequenceNode:
		return strings.Join(r.names(v), ","), true
	}
	return r.text(v)
}
