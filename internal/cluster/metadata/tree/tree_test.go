package tree

import (
	"cmp"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// check verifies order, count and the AVL rule.
func check[K, V any](tb testing.TB, t Map[K, V]) {
	tb.Helper()
	count := 0
	var walk func(n *node[K, V]) int8
	var last *K
	walk = func(n *node[K, V]) int8 {
		if n == nil {
			return 0
		}
		l := walk(n.left)
		if last != nil && t.compare(*last, n.key) >= 0 {
			tb.Fatalf("key %v follows %v", n.key, *last)
		}
		last = &n.key
		count++
		r := walk(n.right)
		if n.height != 1+max(l, r) || l-r > 1 || r-l > 1 {
			tb.Fatalf("node %v has height %d over %d and %d", n.key, n.height, l, r)
		}
		return n.height
	}
	walk(t.root)
	if count != Len(t) {
		tb.Fatalf("%d nodes, but len is %d", count, Len(t))
	}
}

// TestTreeModel compares a tree and its older versions with maps.
func TestTreeModel(t *testing.T) {
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 1))
		keys := 1 + rng.IntN(300)
		type version struct {
			tree  Map[int, int]
			model map[int]int
		}
		now := version{New[int, int](cmp.Compare[int]), map[int]int{}}
		var kept []version
		for step := range 1000 {
			key := rng.IntN(keys)
			if rng.IntN(3) == 0 {
				now.tree = Without(now.tree, key)
				delete(now.model, key)
			} else {
				now.tree = With(now.tree, key, step)
				now.model[key] = step
			}
			if rng.IntN(50) == 0 {
				kept = append(kept, version{now.tree, maps.Clone(now.model)})
			}
		}
		for _, v := range append(kept, now) {
			check(t, v.tree)
			if got := maps.Collect(All(v.tree)); !maps.Equal(got, v.model) {
				t.Fatalf("seed %d: tree has %v, want %v", seed, got, v.model)
			}
			for key := range keys {
				got, ok := Get(v.tree, key)
				want, has := v.model[key]
				if got != want || ok != has {
					t.Fatalf("seed %d: get(%d) = %d, %v, want %d, %v", seed, key, got, ok, want, has)
				}
			}
		}
	}
}

func TestTreeSharesStructure(t *testing.T) {
	a := New[int, int](cmp.Compare[int])
	for i := range 10_000 {
		a = With(a, i, i)
	}
	if depth, most := float64(a.root.height), 1.45*math.Log2(10_000); depth > most {
		t.Fatalf("10,000 keys have depth %v, want at most %v", depth, most)
	}
	old := map[*node[int, int]]bool{}
	var collect func(n *node[int, int], f func(*node[int, int]))
	collect = func(n *node[int, int], f func(*node[int, int])) {
		if n != nil {
			f(n)
			collect(n.left, f)
			collect(n.right, f)
		}
	}
	collect(a.root, func(n *node[int, int]) { old[n] = true })
	fresh := 0
	collect(With(a, 5000, -1).root, func(n *node[int, int]) {
		if !old[n] {
			fresh++
		}
	})
	if fresh > int(a.root.height) {
		t.Fatalf("a change created %d nodes, more than a path", fresh)
	}
	if b := Without(a, -1); b.root != a.root {
		t.Fatal("removing a missing key created a new tree")
	}
}

func TestTreeEarlyStop(t *testing.T) {
	a := New[int, int](cmp.Compare[int])
	for i := range 100 {
		a = With(a, i, i)
	}
	var got []int
	for key := range All(a) {
		if got = append(got, key); key == 41 {
			break
		}
	}
	if len(got) != 42 || !slices.IsSorted(got) {
		t.Fatalf("stopped with %v", got)
	}
}
