package vfstest

import (
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
)

// Kill ends the process like kill -9: the page cache survives. It returns the view of the next
// process.
func (m *Mem) Kill() *Mem {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	m.disk.process.dieLocked()
	return m.disk.newProcess()
}

// PowerLoss ends the process and drops the page cache: a subset of the unsynced pages, sizes and
// names, chosen by rng, is lost; all of them if rng is nil. This includes the writes of processes
// that were killed earlier. It returns the view of the first process after the reboot.
func (m *Mem) PowerLoss(rng *rand.Rand) *Mem {
	d := m.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	d.process.dieLocked()
	d.boots++

	// The odds differ from crash to crash, so that some crashes lose everything and some lose
	// nothing.
	keepNames, keepPages := odds(rng), odds(rng)
	dropped := map[slot]bool{}
	for _, c := range d.pending {
		drop := !chance(rng, keepNames)
		for _, e := range c {
			drop = drop || dropped[e.slot] // changes of one name reach the disk in order
		}
		if !drop {
			c.applyDurable()
			continue
		}
		for _, e := range c {
			dropped[e.slot] = true
		}
	}
	d.pending = nil
	d.used = 0
	nodes := d.root.reboot(map[int]*node{})
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		if n := nodes[id]; !n.dir {
			n.lose(rng, keepPages)
			d.used += n.allocated()
		}
	}
	return d.newProcess()
}

// Boot returns an ID of the current boot, which changes with each power loss.
func (m *Mem) Boot() string {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	return fmt.Sprint("boot ", m.disk.boots)
}

func odds(rng *rand.Rand) float64 {
	if rng == nil {
		return 0
	}
	return []float64{0, 0.1, 0.5, 0.5, 0.9, 1}[rng.IntN(6)]
}

func chance(rng *rand.Rand, p float64) bool { return p > 0 && rng.Float64() < p }

// reboot resets the names in a directory and below to those on the disk, and collects the nodes.
func (n *node) reboot(into map[int]*node) map[int]*node {
	n.entries = maps.Clone(n.durable)
	into[n.id] = n
	for _, child := range n.entries {
		if child.dir {
			child.reboot(into)
		} else {
			child.unlinked, child.opens = false, 0
			into[child.id] = child
		}
	}
	return into
}

// dieLocked ends the process and frees the unlinked files that it had open.
func (m *Mem) dieLocked() {
	if m.dead {
		return
	}
	m.dead = true
	close(m.died)
	m.disk.used = 0
	m.disk.root.closeAll(m.disk)
}

func (n *node) closeAll(d *disk) {
	n.opens = 0
	d.used += n.allocated()
	for _, child := range n.entries {
		child.closeAll(d)
	}
}

// Died returns a channel that is closed when the process dies.
func (m *Mem) Died() <-chan struct{} { return m.died }

// KillAfter kills the process during its n-th mutating call from here (1 is the next). A write is
// done in part, any other call completely or not at all. rng must not be used elsewhere until then.
func (m *Mem) KillAfter(n int64, rng *rand.Rand) {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	m.killAt, m.killRand = m.operations+n, rng
}

// Operations returns the number of mutating calls: creates, writes, truncates, renames, removes and
// syncs.
func (m *Mem) Operations() int64 {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	return m.operations
}

// SetCapacity changes the capacity, in bytes; 0 means unlimited.
func (m *Mem) SetCapacity(capacity int64) {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	m.disk.capacity = capacity
}

// Used returns the allocated space, in bytes.
func (m *Mem) Used() int64 {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	return m.disk.used * pageSize
}

// FailWriteback simulates a failed background write of a file's dirty pages: they are marked clean,
// and the next sync through each descriptor that is open now fails. It reports whether there were
// dirty pages.
func (m *Mem) FailWriteback(name string) (lost bool, err error) {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	n, err := m.disk.find(name)
	if err != nil || len(n.dirty) == 0 {
		return false, err
	}
	n.failWriteback()
	return true, nil
}

// Corrupt flips the bits of mask in one byte of a file, on the disk and in the page cache.
func (m *Mem) Corrupt(name string, offset int64, mask byte) error {
	return m.corrupt(name, offset, mask, func(n *node, i int64, flip func([]byte) []byte) {
		if n.page(i) == nil {
			m.disk.used++
		}
		p, cached := n.cache[i]
		if cached {
			n.cache[i] = flip(p)
		}
		if q := n.diskPages[i]; q != nil || !cached {
			n.writePage(i, flip(q))
		}
	})
}

// Rot flips the bits on the disk only: the page cache keeps the old content until it is dropped.
// The page must have been synced.
func (m *Mem) Rot(name string, offset int64, mask byte) error {
	return m.corrupt(name, offset, mask, func(n *node, i int64, flip func([]byte) []byte) {
		if _, cached := n.cache[i]; !cached {
			if n.cache == nil {
				n.cache, n.dirty = map[int64][]byte{}, map[int64][][]byte{}
			}
			n.cache[i] = n.diskPages[i]
		}
		n.writePage(i, flip(n.diskPages[i]))
	})
}

func (m *Mem) corrupt(name string, offset int64, mask byte, do func(n *node, page int64, flip func([]byte) []byte)) error {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	n, err := m.disk.find(name)
	if err != nil || n.dir || offset < 0 || offset >= n.size {
		return &fs.PathError{Op: "corrupt", Path: name, Err: fmt.Errorf("no byte at %d: %w", offset, fs.ErrInvalid)}
	}
	do(n, offset/pageSize, func(p []byte) []byte {
		q := newPage(p)
		q[offset%pageSize] ^= mask
		return q
	})
	return nil
}

// Clone copies the disk and the page cache, and returns a new process's view of the copy.
func (m *Mem) Clone() *Mem {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	d := &disk{capacity: m.disk.capacity, lastID: m.disk.lastID, boots: m.disk.boots}
	copies := map[*node]*node{}
	d.root = m.disk.root.clone(copies)
	for _, c := range m.disk.pending {
		edits := make(nameChange, len(c))
		for i, e := range c {
			edits[i] = nameEdit{slot{e.dir.clone(copies), e.name}, e.child.clone(copies)}
		}
		d.pending = append(d.pending, edits)
	}
	d.root.closeAll(d)
	return d.newProcess()
}

func (n *node) clone(copies map[*node]*node) *node {
	if n == nil {
		return nil
	}
	if c := copies[n]; c != nil {
		return c
	}
	c := &node{id: n.id, dir: n.dir, content: n.content, unlinked: n.unlinked, failures: n.failures}
	copies[n] = c
	c.cache, c.diskPages, c.dirty = maps.Clone(n.cache), maps.Clone(n.diskPages), maps.Clone(n.dirty)
	c.sizes = slices.Clone(n.sizes)
	for i, history := range c.dirty {
		c.dirty[i] = slices.Clone(history)
	}
	if n.dir {
		c.entries, c.durable = map[string]*node{}, map[string]*node{}
		for name, child := range n.entries {
			c.entries[name] = child.clone(copies)
		}
		for name, child := range n.durable {
			c.durable[name] = child.clone(copies)
		}
	}
	return c
}
