package metadata

import (
	"iter"
	"slices"
)

// vector is a persistent list of partitions: a trie of 32-wide nodes whose changes copy one path. A
// vector is a small value that stands for one version. The list of benbjohnson/immutable copies
// almost three times as many bytes for a change, and takes six times the memory for ten elements.
type vector struct {
	root  *vectorNode
	count int
	depth int // levels of inner nodes above the leaves
}

// vectorNode has children if it is an inner node, and values if it is a leaf.
type vectorNode struct {
	children []*vectorNode
	values   []*Partition
}

const (
	vectorBits  = 5
	vectorWidth = 1 << vectorBits
)

func (v vector) len() int { return v.count }

// at returns element i. It panics if i is out of range.
func (v vector) at(i int) *Partition {
	if uint(i) >= uint(v.count) {
		panic("metadata: index out of range of a vector")
	}
	n := v.root
	for level := v.depth; level > 0; level-- {
		n = n.children[i>>(level*vectorBits)&(vectorWidth-1)]
	}
	return n.values[i&(vectorWidth-1)]
}

// with returns the vector with element i set. If i is the length, it appends.
func (v vector) with(i int, value *Partition) vector {
	if uint(i) > uint(v.count) {
		panic("metadata: index out of range of a vector")
	}
	if i == v.count {
		if v.root != nil && v.count == 1<<((v.depth+1)*vectorBits) { // the trie is full: add a level
			v.root = &vectorNode{children: []*vectorNode{v.root}}
			v.depth++
		}
		v.count++
	}
	v.root = v.root.with(v.depth, i, value)
	return v
}

func (n *vectorNode) with(level, i int, value *Partition) *vectorNode {
	var m vectorNode
	if n != nil {
		m = vectorNode{children: slices.Clone(n.children), values: slices.Clone(n.values)}
	}
	slot := i >> (level * vectorBits) & (vectorWidth - 1)
	if level == 0 {
		if slot == len(m.values) {
			m.values = append(m.values, value)
		} else {
			m.values[slot] = value
		}
		return &m
	}
	if slot == len(m.children) {
		m.children = append(m.children, nil)
	}
	m.children[slot] = m.children[slot].with(level-1, i, value)
	return &m
}

// vectorOf returns a vector with a copy of values.
func vectorOf(values []*Partition) vector {
	v := vector{count: len(values)}
	if len(values) == 0 {
		return v
	}
	var row []*vectorNode
	for leaf := range slices.Chunk(values, vectorWidth) {
		row = append(row, &vectorNode{values: slices.Clone(leaf)})
	}
	for ; len(row) > 1; v.depth++ {
		var above []*vectorNode
		for group := range slices.Chunk(row, vectorWidth) {
			above = append(above, &vectorNode{children: slices.Clone(group)})
		}
		row = above
	}
	v.root = row[0]
	return v
}

func (v vector) all() iter.Seq[*Partition] {
	return func(yield func(*Partition) bool) { v.root.walk(yield) }
}

func (n *vectorNode) walk(yield func(*Partition) bool) bool {
	if n == nil {
		return true
	}
	for _, c := range n.children {
		if !c.walk(yield) {
			return false
		}
	}
	for _, value := range n.values {
		if !yield(value) {
			return false
		}
	}
	return true
}
