package avro

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
)

// This file decides which branch of a union a JSON value belongs to, and when the value must name
// its branch with Avro's wrapper.
//
// A value without a wrapper belongs to the branch that stores it exactly, or else to one that
// accepts it. If several do and one of them is primitive, the first counts: 5 is the int of ["int",
// "long"], and the long is printed as {"long": 5}. Named types and objects have no such convention:
// of two records with the same fields, each needs its wrapper.

func (e *encoder) union(dst []byte, n *node, v value, depth int) ([]byte, *valueError) {
	i := n.wrapped(v, e.standard)
	if e.standard {
		if v.Kind() == jsonscan.Null {
			return e.bare(dst, n, v, depth)
		}
		if i < 0 {
			return nil, &valueError{err: mismatch{n, v}}
		}
		return e.unwrap(dst, n, i, v, depth)
	}
	inexact := e.inexact
	out, bad := e.bare(dst, n, v, depth)
	if i < 0 || e.defaults || bad.final() {
		return out, bad
	}
	if bad != nil {
		return e.unwrap(dst, n, i, v, depth)
	}
	bareInexact := e.inexact - inexact
	e.inexact = inexact
	both, bad := e.unwrap(out, n, i, v, depth)
	switch {
	case bad.final():
		return nil, bad
	case bad != nil:
		e.inexact = inexact + bareInexact
		return out, nil
	case bareInexact == 0:
		return nil, ambiguous("%v could be a value of the union %v, or the wrapper of one", v, n)
	}
	return append(dst, both[len(out):]...), nil
}

// final reports whether an error has occurred that must be returned even if another branch of the
// union fits.
func (e *valueError) final() bool {
	return e != nil && (errors.Is(e.err, schema.ErrLimit) || errors.Is(e.err, schema.ErrAmbiguous))
}

// unwrap encodes the content of a union wrapper, such as {"long": 5}, as the branch i.
func (e *encoder) unwrap(dst []byte, n *node, i int, v value, depth int) ([]byte, *valueError) {
	defer func(was bool) { e.wrapped = was }(e.wrapped)
	e.wrapped = true
	return e.value(binary.AppendVarint(dst, int64(i)), n.branches[i], v.First(), depth)
}

// bare encodes a union's value that does not name its branch with a wrapper such as {"long": 5}.
func (e *encoder) bare(dst []byte, n *node, v value, depth int) (_ []byte, bad *valueError) {
	defer func(was bool) { e.choosing = was }(e.choosing)
	e.choosing = e.choosing || n.hasChoice()
	start, before := len(dst), e.inexact
	var best, rival *node // best is the branch whose encoding is at the end of dst
	bestInexact := 0
	for i, b := range n.branches {
		if best != nil && bestInexact == 0 && b.kind == kindRecord && len(b.fields) != v.Len() {
			continue // this branch cannot be exact, and trying it would double the work at each level of a tree
		}
		if (b.kind == kindNull) != v.Is(jsonscan.Null) {
			continue // trying it would allocate an error
		}
		e.inexact = before
		out, failed := e.value(binary.AppendVarint(dst, int64(i)), b, v, depth)
		switch inexact := min(e.inexact-before, 1); {
		case failed.final():
			return nil, failed
		case failed != nil:
			if bad == nil && failed.err != error(mismatch{b, v}) { // the branch fits, but not its content
				bad = failed
			}
		case e.defaults:
			return out, nil
		case best == nil:
			dst, best, bestInexact = out, b, inexact
		case inexact < bestInexact:
			e.steps -= (len(out) - len(dst)) / 256
			dst, best, bestInexact, rival = append(dst[:start], out[len(dst):]...), b, inexact, nil
		case inexact == bestInexact && (e.wary || !best.primitive() && !b.primitive()):
			rival = b
		}
	}
	e.inexact = before + bestInexact
	switch {
	case rival != nil && n.wrapped(v, false) >= 0 && bestInexact > 0: // reading the value as a union wrapper fits better
		return dst, nil
	case rival != nil:
		return nil, ambiguous(`%v fits both %v and %v; name its type, as in {%q: ...}`, v, best, rival, rival.typeName())
	case best != nil:
		return dst, nil
	case bad == nil:
		bad = &valueError{err: mismatch{n, v}}
	}
	return nil, bad
}

func (n *node) primitive() bool { return n.kind <= kindString }

// hasChoice reports whether a union has several branches besides null.
func (n *node) hasChoice() bool {
	isNull := func(b *node) bool { return b.kind == kindNull }
	return len(n.branches) > 2 || len(n.branches) == 2 && !slices.ContainsFunc(n.branches, isNull)
}

// wrapped returns the branch that a value such as {"string": "a"} names, or -1. Unless full is set,
// the name may lack its namespace if only one branch has it.
func (n *node) wrapped(v value, full bool) int {
	if v.Kind() != jsonscan.Object || v.Len() != 1 {
		return -1
	}
	return n.named(v.First().Name(), full)
}

func (n *node) named(name string, full bool) int {
	if i := slices.IndexFunc(n.branches, func(b *node) bool { return b.typeName() == name }); i >= 0 || full {
		return i
	}
	short := func(b *node) bool { return shortName(b.typeName()) == name }
	if i := slices.IndexFunc(n.branches, short); i >= 0 && !slices.ContainsFunc(n.branches[i+1:], short) {
		return i
	}
	return -1
}

// needsWrapper reports whether the JSON text of a union's branch could be read as another branch,
// or as a wrapper. Once the encoder has no steps left, it returns true without trying.
func (e *encoder) needsWrapper(n *node, index int, text []byte) bool {
	b := n.branches[index]
	switch {
	case b.kind == kindNull || b.kind == kindBoolean || b.kind == kindArray:
		return false
	case text[0] == '{':
		return slices.ContainsFunc(n.branches, b.sharesKeys) || e.looksWrapped(n, b, text)
	case !slices.ContainsFunc(n.branches, func(other *node) bool { return other != b && other.takes(text[0] == '"') }):
		return false
	}
	v := jsontree.Scan(string(text))
	e.end = len(text) + trialBytesMax
	out, bad := e.bare(nil, n, v, 0)
	chosen, _ := binary.Varint(out)
	return bad != nil || chosen != int64(index)
}

// takes reports whether a type has values that are JSON strings (if quoted is set) or JSON numbers
// (if not).
func (n *node) takes(quoted bool) bool {
	switch n.kind {
	case kindInt, kindLong:
		return !quoted || n.logical.layout != ""
	case kindFloat, kindDouble:
		return true
	case kindBytes, kindString, kindEnum, kindFixed:
		return quoted || n.logical.isDecimal()
	}
	return false
}

// sharesKeys reports whether a JSON object of type n could have the same keys as an object of the
// other type.
func (n *node) sharesKeys(other *node) bool {
	switch {
	case other == n || other.kind != kindRecord && other.kind != kindMap && other.logical.name != "duration":
		return false
	case n.kind != kindRecord || other.kind != kindRecord:
		return true
	}
	return len(n.fields) == len(other.fields) && !slices.ContainsFunc(n.fields, func(f field) bool {
		_, shared := other.index[f.name]
		return !shared
	})
}

// trialBytesMax limits the JSON that is parsed again to see whether it needs a wrapper, and the
// output of that trial.
const trialBytesMax = 128 << 10

// looksWrapped reports whether the text of a branch is also a valid wrapper. For a text that is too
// long for a trial, the form of one is enough.
func (e *encoder) looksWrapped(n, b *node, text []byte) bool {
	if len(b.fields) > 1 || len(text) == len("{}") {
		return false
	}
	if key, _, _ := bytes.Cut(text[len(`{"`):], []byte(`"`)); n.named(string(key), false) < 0 {
		return false
	}
	if e.steps -= len(text) / 4; e.steps < 0 {
		return true
	}
	if len(text) > trialBytesMax {
		return n.resemblesWrapper(text)
	}
	v := jsontree.Scan(string(text))
	i := n.wrapped(v, false)
	if i < 0 {
		return false
	}
	e.end = len(text) + trialBytesMax
	_, bad := e.unwrap(nil, n, i, v, 0)
	return bad == nil || bad.final()
}

// resemblesWrapper reports whether a large object has only a member that names a branch of the
// union, and whose outermost value fits that branch. It builds no tree.
func (n *node) resemblesWrapper(object []byte) bool {
	members := 0
	for name, content := range jsonscan.Members(object) {
		i := n.named(name, false)
		if members++; members > 1 || i < 0 || !n.branches[i].takesOutermost(content) {
			return false
		}
	}
	return true
}

// takesOutermost reports whether a large JSON text may have the type, whatever is inside it.
func (n *node) takesOutermost(text []byte) bool {
	switch {
	case text[0] == '[':
		return n.kind == kindArray
	case text[0] != '{':
		return n.takes(text[0] == '"')
	case n.kind != kindRecord:
		return n.kind == kindMap
	}
	for name := range jsonscan.Members(text) {
		if _, known := n.index[name]; !known {
			return false
		}
	}
	return true
}
