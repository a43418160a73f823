package metadata

import "iter"

// tree is a persistent sorted map: an AVL tree whose changes copy the path to the changed node. A
// tree is a small value that stands for one version. Use newTree; the zero value has no order. The
// sorted map of benbjohnson/immutable copies four times as many bytes for a change.
type tree[K, V any] struct {
	root    *treeNode[K, V]
	count   int
	compare func(a, b K) int
}

type treeNode[K, V any] struct {
	key         K
	value       V
	height      int8
	left, right *treeNode[K, V]
}

func newTree[K, V any](compare func(a, b K) int) tree[K, V] { return tree[K, V]{compare: compare} }

func (t tree[K, V]) len() int { return t.count }

func (t tree[K, V]) get(key K) (V, bool) {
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

// with returns the tree with key set to value. It shares all other nodes.
func (t tree[K, V]) with(key K, value V) tree[K, V] {
	root, added := t.set(t.root, key, value)
	t.root = root
	if added {
		t.count++
	}
	return t
}

// without returns the tree without key; the same tree if the key does not exist.
func (t tree[K, V]) without(key K) tree[K, V] {
	root, removed := t.remove(t.root, key)
	if !removed {
		return t
	}
	t.root = root
	t.count--
	return t
}

// all yields the entries by key.
func (t tree[K, V]) all() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) { t.root.walk(yield) }
}

// unshared appends the keys of the nodes in n's subtree that t does not share. If n and t are
// versions of one tree, these are the changed keys, plus the keys on the paths to them.
func (t tree[K, V]) unshared(keys []K, n *treeNode[K, V]) []K {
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
	return t.unshared(append(t.unshared(keys, n.left), n.key), n.right)
}

func (n *treeNode[K, V]) walk(yield func(K, V) bool) bool {
	return n == nil || n.left.walk(yield) && yield(n.key, n.value) && n.right.walk(yield)
}

func (t tree[K, V]) set(n *treeNode[K, V], key K, value V) (_ *treeNode[K, V], added bool) {
	if n == nil {
		return &treeNode[K, V]{key: key, value: value, height: 1}, true
	}
	m := *n
	switch c := t.compare(key, n.key); {
	case c < 0:
		m.left, added = t.set(n.left, key, value)
	case c > 0:
		m.right, added = t.set(n.right, key, value)
	default:
		m.key, m.value = key, value
	}
	if !added { // only a value was replaced, so the tree needs no rebalancing
		return &m, false
	}
	return m.balanced(), true
}

func (t tree[K, V]) remove(n *treeNode[K, V], key K) (_ *treeNode[K, V], removed bool) {
	if n == nil {
		return nil, false
	}
	m := *n
	switch c := t.compare(key, n.key); {
	case c < 0:
		m.left, removed = t.remove(n.left, key)
	case c > 0:
		m.right, removed = t.remove(n.right, key)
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
		m.right, removed = t.remove(n.right, next.key)
	}
	if !removed {
		return n, false
	}
	return m.balanced(), true
}

func (n *treeNode[K, V]) depth() int8 {
	if n == nil {
		return 0
	}
	return n.height
}

func (n *treeNode[K, V]) lean() int8 { return n.left.depth() - n.right.depth() }

func (n *treeNode[K, V]) measure() { n.height = 1 + max(n.left.depth(), n.right.depth()) }

// balanced restores the AVL rule at n, which must not be shared yet. Children may be shared and are
// copied before they are rotated.
func (n *treeNode[K, V]) balanced() *treeNode[K, V] {
	switch lean := n.lean(); {
	case lean > 1:
		if n.left.lean() < 0 {
			n.left = n.left.rotatedLeft()
		}
		return n.rotatedRight()
	case lean < -1:
		if n.right.lean() > 0 {
			n.right = n.right.rotatedRight()
		}
		return n.rotatedLeft()
	}
	n.measure()
	return n
}

// rotatedLeft returns a copy of the subtree with the right child at its top.
func (n *treeNode[K, V]) rotatedLeft() *treeNode[K, V] {
	top, below := *n.right, *n
	top.left, below.right = &below, top.left
	below.measure()
	top.measure()
	return &top
}

// rotatedRight returns a copy of the subtree with the left child at its top.
func (n *treeNode[K, V]) rotatedRight() *treeNode[K, V] {
	top, below := *n.left, *n
	top.right, below.left = &below, top.right
	below.measure()
	top.measure()
	return &top
}
