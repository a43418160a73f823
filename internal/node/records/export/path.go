package export

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"

	"chronik/internal/base/jsonscan"
)

// Path names a field of a JSON document. As in queries, log.level means both {"log":{"level":1}}
// and {"log.level":1}.
type Path []string

// ParsePath parses names that are joined by dots. A name with a dot or a comma is in double quotes.
func ParsePath(text string) (Path, error) {
	path := splitOutsideQuotes(text, '.')
	for i, name := range path {
		if name == "" || name[0] == '"' && json.Unmarshal([]byte(name), &path[i]) != nil {
			return nil, fmt.Errorf(`%.60q is not the name of a field, such as amount, customer.id or "price, net"`, text)
		}
	}
	return path, nil
}

func splitOutsideQuotes(text string, separator byte) (parts []string) {
	start := 0
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i += jsonscan.StringLength(text[i:]) - 1
		case separator:
			parts = append(parts, text[start:i])
			start = i + 1
		}
	}
	return append(parts, text[start:])
}

// Find returns the field's JSON as it is written, so numbers keep all their digits; "" if there is
// none. Within an array, it returns an array of the elements' fields. The document must be valid,
// and must not begin with white space.
func (p Path) Find(document string) string { return p.find(document, 0) }

// depthMax bounds the work for a document, which find scans once for each level.
const depthMax = 100

// stringDepth is the levels that a string counts for. Each one is copied, so only four fit.
const stringDepth = depthMax / 5

func (p Path) find(document string, depth int) string {
	switch {
	case len(p) == 0:
		return document
	case depth >= depthMax:
		return ""
	case document[0] == '{':
		return p.inObject(document, depth+1)
	case document[0] == '[':
		return p.inArray(document, depth+1)
	case document[0] == '"' && strings.Contains(document, "{"):
		return p.inString(document, depth+stringDepth)
	}
	return ""
}

// inString looks into JSON inside a string, as a search does.
func (p Path) inString(quoted string, depth int) string {
	inner := strings.TrimSpace(Text(quoted))
	if !jsonscan.Valid(inner) {
		return ""
	}
	return p.find(inner, depth)
}

func (p Path) inObject(object string, depth int) string {
	r := jsonscan.NewReader(object)
	r.Enter()
	for r.More() {
		if found := p.inMember(Text(r.Raw()), r.Raw(), depth); found != "" {
			return found
		}
	}
	return ""
}

func (p Path) inMember(name, value string, depth int) string {
	if inner, ok := p.after(name); ok {
		return inner.find(value, depth)
	}
	return ""
}

func (p Path) inArray(array string, depth int) string {
	var all []string
	for value := range jsonscan.Elements(array) {
		if found := p.find(value, depth); found != "" {
			all = append(all, found)
		}
	}
	if all == nil {
		return ""
	}
	return "[" + strings.Join(all, ",") + "]"
}

// after returns the rest of the path, if its first names, joined by dots, are a member's name.
func (p Path) after(member string) (Path, bool) {
	for i, name := range p {
		rest, ok := strings.CutPrefix(member, name)
		if ok && rest == "" {
			return p[i+1:], true
		}
		if !ok || rest[0] != '.' {
			break
		}
		member = rest[1:]
	}
	return nil, false
}

// Members returns the names in an object, and the JSON of their values. The object must be as for
// [Path.Find].
func Members(object string) (names, values []string) {
	r := jsonscan.NewReader(object)
	r.Enter()
	for r.More() {
		names = append(names, Text(r.Raw()))
		values = append(values, r.Raw())
	}
	return names, values
}

// member is a member of an object, with the JSON of its value.
type member struct{ name, value string }

// splitObject finds several fields in one object. It reads each member at most once.
type splitObject struct {
	rest    jsonscan.Reader[string]
	ended   bool
	members []member
}

var splitObjects = sync.Pool{New: func() any { return new(splitObject) }}

// split begins to read an object, which must be as for [Path.Find].
func split(object string) *splitObject {
	o := splitObjects.Get().(*splitObject)
	*o = splitObject{rest: jsonscan.NewReader(object), members: o.members[:0]}
	o.rest.Enter()
	return o
}

// release lets split reuse the memory of o, which may be nil.
func (o *splitObject) release() {
	if o != nil && len(o.members) <= columnsMax {
		clear(o.members)
		*o = splitObject{members: o.members}
		splitObjects.Put(o)
	}
}

// find is like [Path.Find], for a path that is not empty.
func (o *splitObject) find(p Path) string {
	for i := 0; i < len(o.members) || o.next(); i++ {
		if found := p.inMember(o.members[i].name, o.members[i].value, 1); found != "" {
			return found
		}
	}
	return ""
}

func (o *splitObject) next() bool {
	o.ended = o.ended || !o.rest.More()
	if !o.ended {
		o.members = append(o.members, member{Text(o.rest.Raw()), o.rest.Raw()})
	}
	return !o.ended
}
