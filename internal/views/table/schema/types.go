package schema

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// ParseTypes parses a user's declaration of the types of JSON fields, such as "price decimal(12,2),
// customer struct<since: date>".
func ParseTypes(text string) ([]*Field, error) {
	p := typeParser{rest: text}
	fields, err := p.fields(0)
	if err == nil && p.rest != "" {
		err = fmt.Errorf("%.40q is unexpected", p.rest)
	}
	if err != nil {
		return nil, fmt.Errorf("%w; for example: price decimal(12,2), created timestamptz, tags list<string>", err)
	}
	return fields, nil
}

// aliases are other names of types, as SQL has them. JSON numbers become columns of 64 bits.
var aliases = map[string]Kind{"bool": Boolean, "int": Long, "integer": Long, "bigint": Long, "float": Double, "real": Double, "text": String, "varchar": String,
	"numeric": Decimal, "array": List}

type typeParser struct{ rest string }

func (p *typeParser) space() { p.rest = strings.TrimLeftFunc(p.rest, unicode.IsSpace) }

// take consumes a punctuation mark, if it is next.
func (p *typeParser) take(mark string) bool {
	p.space()
	rest, ok := strings.CutPrefix(p.rest, mark)
	p.rest = rest
	return ok
}

// word consumes a name, which is either quoted or ends at a space or a punctuation mark.
func (p *typeParser) word() (string, error) {
	p.space()
	for _, quote := range []string{"`", `"`} {
		if p.take(quote) {
			name, rest, ok := strings.Cut(p.rest, quote)
			if !ok {
				return "", fmt.Errorf("the name %.40q has no end", p.rest)
			}
			p.rest = rest
			return name, nil
		}
	}
	end := strings.IndexFunc(p.rest, func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(",:<>()", r) })
	if end < 0 {
		end = len(p.rest)
	}
	word := p.rest[:end]
	p.rest = p.rest[end:]
	if word == "" {
		return "", fmt.Errorf("a name or type is missing before %.40q", p.rest)
	}
	return word, nil
}

func (p *typeParser) fields(depth int) ([]*Field, error) {
	var fields []*Field
	for {
		name, err := p.word()
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(fields, func(f *Field) bool { return f.Name == name }) {
			return nil, fmt.Errorf("the field %s occurs twice", name)
		}
		p.take(":")
		f, err := p.typ(depth)
		if err != nil {
			return nil, err
		}
		f.Name, f.Source = name, name
		if fields = append(fields, f); !p.take(",") {
			return fields, nil
		}
	}
}

func (p *typeParser) typ(depth int) (*Field, error) {
	if depth > depthMax {
		return nil, fmt.Errorf("the types have more than %d levels", depthMax)
	}
	name, err := p.word()
	if err != nil {
		return nil, err
	}
	name = strings.ToLower(name)
	kind, ok := aliases[name]
	if !ok {
		kind = Kind(name)
	}
	f := &Field{Kind: kind}
	switch kind {
	case Decimal:
		arguments, rest, ok := strings.Cut(p.rest, ")")
		if !ok || !f.scalar("decimal"+strings.TrimLeft(arguments, " ")+")") {
			return nil, fmt.Errorf("want decimal(PRECISION,SCALE), with a precision of at most %d", PrecisionMax)
		}
		p.rest = rest
		return f, nil
	case Struct, List, Map:
		if !p.take("<") {
			return nil, fmt.Errorf("the type %s needs <…>", name)
		}
		if err := p.inner(f, depth+1); err != nil {
			return nil, err
		}
		if !p.take(">") {
			return nil, fmt.Errorf("the type %s has no end", name)
		}
		return f, nil
	case Binary, Int, Float:
	default:
		if f.scalar(string(kind)) {
			return f, nil
		}
	}
	return nil, fmt.Errorf("%q is not a type; they are boolean, long, double, decimal(PRECISION,SCALE), date, "+
		"time, timestamp, timestamptz, uuid, string, list<TYPE>, map<string, TYPE> and struct<NAME: TYPE, …>",
		name)
}

// inner reads the types inside another type.
func (p *typeParser) inner(f *Field, depth int) (err error) {
	if f.Kind == Struct {
		f.Fields, err = p.fields(depth)
		return err
	}
	if f.Kind == Map {
		key, err := p.typ(depth)
		if err != nil {
			return err
		}
		if key.Kind != String || !p.take(",") {
			return errors.New("want map<string, TYPE>")
		}
		key.Name, key.Required = "key", true
		f.Fields = append(f.Fields, key)
	}
	value, err := p.typ(depth)
	if err != nil {
		return err
	}
	value.Name = map[Kind]string{List: "element", Map: "value"}[f.Kind]
	f.Fields = append(f.Fields, value)
	return nil
}
