package tree

import "iter"

// Map is a small value that stands for one version of a map. Use New; the zero value has no order.
type Map[K, V any] struct {
	root    *node[K, V]
	count   int
	compare func(a, b K) int
}

type node[K, V any] struct {
	key         K
	value       V
	height      int8
	left, right *node[K, V]
}

// New returns an empty map whose keys are in the order of compare.
func New[K, V any](compare func(a, b K) int) Map[K, V] { return Map[K, V]{compare: compare} }

// Len returns the number of keys.
func Len[K, V any](t Map[K, V]) int { return t.count }

// Get returns the value of key, and whether the key exists.
func Get[K, V any](t Map[K, V], key K) (V, bool) {
	for n := t.root; n != nil; {
		switch c := t.compare(key, n.key); {
		case c < 0:
			n = n.left
		case c > 0:
			n = n.right
		default:
			return n.value, true
		}
	}
	var none V
	return none, false
}

// With returns the map with key set to value. It shares all other nodes.
func With[K, V any](t Map[K, V], key K, value V) Map[K, V] {
	root, added := set(t, t.root, key, value)
	t.root = root
	if added {
		t.count++
	}
	return t
}

// Without returns the map without key; the same map if the key does not exist.
func Without[K, V any](t Map[K, V], key K) Map[K, V] {
	root, removed := remove(t, t.root, key)
	if !removed {
		return t
	}
	t.root = root
	t.count--
	return t
}

// heightMax is above the height of any tree that fits in memory.
const heightMax = 64

// All yields the entries by key. It calls no other generic function: in a package that inlines All,
// the compiler would not analyze that one, and move the body of each loop to the heap.
func All[K, V any](t Map[K, V]) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		var above [heightMax]*node[K, V] // the nodes whose left subtree is being visited
		depth := 0
		for n := t.root; n != nil || depth > 0; n = n.right {
			for ; n != nil; n = n.left {
				above[depth] = n
				depth++
			}
			depth--
			n = above[depth]
			if !yield(n.key, n.value) {
				return
			}
		}
	}
}

// Same reports whether two maps are the same version. It does not compare their entries.
func Same[K, V any](a, b Map[K, V]) bool { return a.root == b.root }

// Unshared appends the keys of the nodes of other that t does not share. If both are versions of
// one map, these are the changed keys, plus the keys on the paths to them.
func Unshared[K, V any](t Map[K, V], keys []K, other Map[K, V]) []K {
	return unshared(t, keys, other.root)
}

func unshared[K, V any](t Map[K, V], keys []K, n *node[K, V]) []K {
	if n == nil {
		return keys
	}
	for own := t.root; own != nil; {
		if own == n {
			return keys
		} else if t.compare(n.key, own.key) < 0 {
			own = own.left
		} else {
			own = own.right
		}
	}
	return unshared(t, append(unshared(t, keys, n.left), n.key), n.right)
}

func set[K, V any](t Map[K, V], n *node[K, V], key K, value V) (_ *node[K, V], added bool) {
	if n == nil {
		return &node[K, V]{key: key, value: value, height: 1}, true
	}
	m := *n
	switch c := t.compare(key, n.key); {
	case c < 0:
		m.left, added = set(t, n.left, key, value)
	case c > 0:
		m.right, added = set(t, n.right, key, value)
	default:
		m.key, m.value = key, value
	}
	if !added { // only a value was replaced, so the tree needs no rebalancing
		return &m, false
	}
	return balanced(&m), true
}

func remove[K, V any](t Map[K, V], n *node[K, V], key K) (_ *node[K, V], removed bool) {
	if n == nil {
		return nil, false
	}
	m := *n
	switch c := t.compare(key, n.key); {
	case c < 0:
		m.left, removed = remove(t, n.left, key)
	case c > 0:
		m.right, removed = remove(t, n.right, key)
	case n.left == nil:
		return n.right, true
	case n.right == nil:
		return n.left, true
	default:
		next := n.right
		for next.left != nil {
			next = next.left
		}
		m.key, m.value = next.key, next.value
		m.right, removed = remove(t, n.right, next.key)
	}
	if !removed {
		return n, false
	}
	return balanced(&m), true
}

func height[K, V any](n *node[K, V]) int8 {
	if n == nil {
		return 0
	}
	return n.height
}

func leaning[K, V any](n *node[K, V]) int8 { return height(n.left) - height(n.right) }

func measure[K, V any](n *node[K, V]) { n.height = 1 + max(height(n.left), height(n.right)) }

// balanced restores the AVL rule at n, which must not be shared yet. Children may be shared and are
// copied before they are rotated.
func balanced[K, V any](n *node[K, V]) *node[K, V] {
	switch lean := leaning(n); {
	case lean > 1:
		if leaning(n.left) < 0 {
			n.left = rotatedLeft(n.left)
		}
		return rotatedRight(n)
	case lean < -1:
		if leaning(n.right) > 0 {
			n.right = rotatedRight(n.right)
		}
		return rotatedLeft(n)
	}
	measure(n)
	return n
}

// rotatedLeft returns a copy of the subtree with the right child at its top.
func rotatedLeft[K, V any](n *node[K, V]) *node[K, V] {
	top, below := *n.right, *n
	top.left, below.right = &below, top.left
	measure(&below)
	measure(&top)
	return &top
}

// rotatedRight returns a copy of the subtree with the left child at its top.
func rotatedRight[K, V any](n *node[K, V]) *node[K, V] {
	top, below := *n.left, *n
	top.right, below.left = &below, top.right
	measure(&below)
	measure(&top)
	return &top
}
