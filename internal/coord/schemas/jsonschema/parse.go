package jsonschema

import (
	"fmt"
	"hash/crc32"
	"net/url"
	"reflect"
	"strconv"
	"strings"

	"chronik/internal/base/contain"
	"chronik/internal/coord/schemas/schema"
)

// Schema is a parsed JSON Schema.
type Schema struct {
	root      *node
	canonical string
	records   []string
	memory    *schema.Memory
}

// Records implements schema.Schema.
func (s *Schema) Records() []string { return s.records }

// Parse parses a JSON Schema. A $ref finds a reference by its name or its $id, and nothing outside
// source. As in Confluent's registry, a definition that nothing refers to may be invalid.
func Parse(source *schema.Source) (_ schema.Schema, err error) {
	defer contain.Recover(&err)
	defer catch(&err)
	references, err := source.Flatten()
	if err != nil {
		return nil, err
	}
	p := parser{
		budget:    budget{task: "reading the schema", limit: 4 * schema.StepsMax},
		resources: map[string]*resource{}, names: map[string]*resource{}, patterns: map[string]*pattern{},
		nodes: map[uintptr]*node{}, pending: map[*node]*pending{}, stored: source.Stored,
	}
	if p.root, err = p.document("", source.Text, &url.URL{Scheme: "mem", Host: "input", Path: "/"}); err != nil {
		return nil, err
	}
	for _, r := range references {
		if r.Source.Type != schema.JSON {
			return nil, fmt.Errorf("the reference %s is not a JSON Schema", r.Name)
		}
		base := p.root.base
		if u, err := base.Parse(r.Name); err == nil {
			base = u
		}
		document, err := p.document(r.Name, r.Source.Text, base)
		if err != nil {
			return nil, fmt.Errorf("the reference %s: %w", r.Name, err)
		}
		p.names[strings.TrimPrefix(r.Name, "./")] = document
		if p.resources[address(base)] != p.root {
			p.resources[address(base)] = document
		}
	}
	p.link(p.root.node)
	s := &Schema{root: p.root.node, canonical: rewrite(source.Text, nil), memory: source.Memory}
	object, _ := p.root.value.(map[string]any)
	if title, _ := object["title"].(string); title != "" {
		s.records = []string{title}
	}
	return s, nil
}

type parser struct {
	budget
	root        *resource
	all         []*resource
	resources   map[string]*resource // by address
	names       map[string]*resource // by the name of the reference
	nodes       map[uintptr]*node    // keyed by the JSON object that each node was read from
	pending     map[*node]*pending
	patterns    map[string]*pattern
	patternSize int
	stored      bool              // see schema.Source
	metas       map[int]*resource // the meta-schema of each draft
}

// resource is a JSON Schema document, or a subschema with its own $id.
type resource struct {
	base    *url.URL
	draft   int
	value   any
	node    *node
	anchors map[string]*node
	dynamic map[string]*node // dynamic anchors by name; $recursiveAnchor has the empty name
	rival   bool             // a different resource has the same address
}

// place is the position of a schema in its document.
type place struct {
	parent *place
	step   string
}

func (p *place) String() string {
	if p.parent == nil {
		return p.step
	}
	return p.parent.String() + "/" + p.step
}

func address(u *url.URL) string {
	text, _, _ := strings.Cut(u.String(), "#")
	return text
}

// draftOf returns the draft that the address of a meta-schema names, or 0.
func draftOf(address string) int {
	_, rest, _ := strings.Cut(strings.TrimSuffix(address, "#"), "://")
	switch rest {
	case "json-schema.org/draft-04/schema":
		return 4
	case "json-schema.org/draft-06/schema":
		return 6
	case "json-schema.org/draft-07/schema":
		return 7
	case "json-schema.org/draft/2019-09/schema":
		return 2019
	case "json-schema.org/draft/2020-12/schema":
		return 2020
	}
	return 0
}

func (p *parser) document(name, text string, base *url.URL) (*resource, error) {
	v, err := decode([]byte(text), schema.NestingMax)
	if err != nil {
		return nil, err
	}
	draft := 7
	if p.root != nil {
		draft = p.root.draft
	}
	r := p.resource(v, base, draft)
	r.node = p.read(v, r, &place{step: name + "#"})
	return r, nil
}

func (p *parser) resource(v any, base *url.URL, draft int) *resource {
	r := &resource{base: base, draft: draft, value: v, anchors: map[string]*node{}, dynamic: map[string]*node{}}
	object, _ := v.(map[string]any)
	if meta, _ := object["$schema"].(string); draftOf(meta) != 0 {
		r.draft = draftOf(meta)
	}
	if u, err := base.Parse(idOf(object, r.draft)); err == nil {
		r.base = u
	}
	key := address(r.base)
	p.spend(1 + len(key)/16)
	if first := p.resources[key]; first == nil {
		p.resources[key] = r
	} else if first != p.root && p.root != nil && idOf(object, r.draft) != "" && !first.rival {
		text := identity(v)
		p.spend(len(text) / 16)
		first.rival = text != identity(first.value)
	}
	p.all = append(p.all, r)
	return r
}

func idOf(object map[string]any, draft int) string {
	key := "$id"
	if draft == 4 {
		key = "id"
	}
	id, _ := object[key].(string)
	return id
}

// read returns the node of a value. Its errors are reported, and its references resolved, later by
// link.
func (p *parser) read(v any, r *resource, at *place) *node {
	p.spend(4)
	n := &node{}
	d := &pending{node: n, parser: p, resource: r, at: at}
	object, ok := v.(map[string]any)
	if !ok {
		if v == false {
			n.excluded, n.signature = typeAny, "false"
		} else if v != true {
			p.pending[n], d.err = d, fmt.Errorf("%v: a schema must be an object or a boolean, not %v", at, typeOf(v))
		}
		return n
	}
	key := reflect.ValueOf(object).Pointer()
	if known := p.nodes[key]; known != nil {
		return known
	}
	p.nodes[key], p.pending[n], d.object = n, d, object
	id, anchor, _ := strings.Cut(idOf(object, r.draft), "#")
	// In drafts before 2019, an $id next to a $ref is ignored. The exception is a whole document
	// that a bundler has embedded here.
	hidden := r.draft < 2019 && object["$ref"] != nil && object["definitions"] == nil
	if id != "" && at.parent != nil && !hidden {
		r = p.resource(v, r.base, r.draft)
		d.resource, r.node = r, n
	}
	r.anchors[anchor] = n
	if name, ok := object["$anchor"].(string); ok {
		r.anchors[name] = n
	}
	if name, ok := object["$dynamicAnchor"].(string); ok {
		r.anchors[name], r.dynamic[name] = n, n
	}
	if object["$recursiveAnchor"] == true && (r.node == n || at.parent == nil) {
		r.dynamic[""] = n
	}
	d.keywords()
	return n
}

// link resolves the references of all nodes that root leads to, and stops at the first error.
func (p *parser) link(root *node) {
	queue, seen := []*node{root}, map[*node]bool{root: true}
	for i := 0; i < len(queue); i++ {
		n := queue[i]
		if d := p.pending[n]; d != nil {
			if d.err != nil {
				stop(d.err)
			}
			for _, keyword := range d.references {
				target := p.resolve(d, keyword)
				n.all, n.children = append(n.all, target), append(n.children, target)
			}
		}
		for _, child := range n.children {
			if !seen[child] {
				seen[child], queue = true, append(queue, child)
			}
		}
	}
	finished := map[*node]bool{}
	for _, n := range queue {
		p.refuseLoop(n, finished)
	}
	fingerprint(queue)
}

// fingerprint sets each node's fingerprint to a hash of the node and its first levels of children.
func fingerprint(nodes []*node) {
	for _, n := range nodes {
		n.fingerprint = crc32.ChecksumIEEE([]byte(n.signature))
	}
	next := make([]uint32, len(nodes))
	for range 8 {
		for i, n := range nodes {
			next[i] = n.fingerprint
			for _, child := range n.children {
				next[i] = next[i]*16777619 + child.fingerprint
			}
		}
		for i, n := range nodes {
			n.fingerprint = next[i]
		}
	}
}

// refuseLoop aborts the parse if a schema applies itself to the same value again.
func (p *parser) refuseLoop(n *node, finished map[*node]bool) {
	if done, seen := finished[n]; done {
		return
	} else if seen {
		stop(fmt.Errorf("%v: the schema refers to itself without end; move the $ref into a property or an item",
			p.pending[n].at))
	}
	p.enter()
	defer p.leave()
	finished[n] = false
	for _, m := range n.inPlace() {
		p.refuseLoop(m, finished)
	}
	finished[n] = true
}

func (p *parser) resolve(d *pending, keyword string) *node {
	ref := d.object[keyword].(string)
	name, fragment, _ := strings.Cut(ref, "#")
	if plain, err := url.PathUnescape(fragment); err == nil {
		fragment = plain
	}
	r := d.resource
	if name != "" {
		r = p.names[strings.TrimPrefix(name, "./")]
		if u, err := d.resource.base.Parse(name); err == nil {
			key := address(u)
			if p.spend(len(key) / 16); p.resources[key] != nil {
				r = p.resources[key]
			}
		}
	}
	switch {
	case r == nil && draftOf(name) != 0:
		return p.meta(d, keyword, draftOf(name), fragment)
	case r != nil && r.rival && name != "" && !p.stored && r != d.resource && p.names[strings.TrimPrefix(name, "./")] != r:
		stop(fmt.Errorf("%v: %s %.200q is the $id of two different schemas; refer to only one of them", d.at, keyword, ref))
	case r == nil:
		stop(fmt.Errorf("%v: %s %.200q is not among the references, and schemas are never fetched; "+
			"register that schema and add a reference with the name %.200q", d.at, keyword, ref, name))
	}
	target := r.anchors[fragment]
	if fragment == "" {
		target = r.node
	} else if fragment[0] == '/' {
		target = p.follow(r, fragment, &place{parent: &place{step: name + "#"}, step: fragment[1:]})
	}
	if target == nil {
		stop(fmt.Errorf("%v: %s %.200q points to nothing; define it or correct the name", d.at, keyword, ref))
	}
	if keyword == "$ref" || r.dynamic[fragment] != target {
		return target
	}
	// The outermost dynamic anchor wins. It can be resolved while parsing if it is the root's
	// anchor, or the only one.
	if outermost := p.root.dynamic[fragment]; outermost != nil {
		return outermost
	}
	p.spend(len(p.all))
	for _, other := range p.all {
		if other != r && other.dynamic[fragment] != nil {
			stop(fmt.Errorf("%v: %s %.200q has several possible targets, which is not supported; "+
				"declare the anchor in the outermost schema, or use $ref", d.at, keyword, ref))
		}
	}
	return target
}

// follow returns the schema at a JSON pointer, or nil.
func (p *parser) follow(r *resource, pointer string, at *place) *node {
	v := r.value
	for step := range strings.SplitSeq(pointer[1:], "/") {
		step = strings.ReplaceAll(strings.ReplaceAll(step, "~1", "/"), "~0", "~")
		switch parent := v.(type) {
		case map[string]any:
			v = parent[step]
		case []any:
			i, err := strconv.Atoi(step)
			if err != nil || i < 0 || i >= len(parent) {
				return nil
			}
			v = parent[i]
		default:
			v = nil
		}
	}
	if v != nil {
		return p.read(v, r, at)
	}
	// Confluent's registry also looks for $defs under definitions.
	if rest, ok := strings.CutPrefix(pointer, "/$defs/"); ok {
		return p.follow(r, "/definitions/"+rest, at)
	}
	return nil
}
