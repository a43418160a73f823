package chunk

import (
	"bytes"
	"math/bits"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"chronik/internal/base/invariant"
	"chronik/internal/base/vfs"
)

const (
	// Size is the size of a chunk, in bytes.
	Size = 32 << 10
	// slabChunks is the number of chunks that the system provides at a time: one huge page.
	slabChunks = 64
	allFree    = 1<<slabChunks - 1
)

// Chunk is a piece of a pool's memory.
type Chunk struct {
	Bytes *[Size]byte

	slab    *slab
	holders atomic.Int32
	index   uint8 // in slab.chunks
}

// Hold adds a holder. The caller must know that the chunk has one.
func (c *Chunk) Hold() {
	if c.holders.Add(1) <= 1 {
		panic("chunk: a free chunk is held")
	}
}

// Release ends a Get or a Hold.
func (c *Chunk) Release() {
	switch left := c.holders.Add(-1); {
	case left < 0:
		panic("chunk: released twice")
	case left == 0:
		c.slab.pool.put(c)
	}
}

// freedPattern fills freed chunks in tests, so that a late reader gets no valid batch.
var freedPattern = sync.OnceValue(func() []byte { return bytes.Repeat([]byte{0xdb}, Size) })

type slab struct {
	pool    *Pool
	memory  []byte
	cleanup runtime.Cleanup // frees the memory of a pool that is dropped without a Trim
	chunks  [slabChunks]Chunk

	// Guarded by Pool.mu.
	index int    // in Pool.slabs
	free  uint64 // a bit for each chunk
}

// Pool is a set of chunks that grows on demand. The zero value is empty, and ready to use. It
// prefers its first chunks, so that the last ones become free when the load falls.
type Pool struct {
	mu     sync.Mutex
	slabs  []*slab
	full   int   // the slabs below this index have no free chunk
	needed int   // the slabs below this index were used since the last Trim
	used   int64 // in bytes
}

// Get returns a chunk of unknown content. It returns nil if more than limit bytes would be in use,
// or the system has no memory.
func (p *Pool) Get(limit int64) *Chunk {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used+Size > limit {
		return nil
	}
	for p.full < len(p.slabs) && p.slabs[p.full].free == 0 {
		p.full++
	}
	if p.full == len(p.slabs) && !p.growLocked() {
		return nil
	}
	s := p.slabs[p.full]
	c := &s.chunks[bits.TrailingZeros64(s.free)]
	if !c.holders.CompareAndSwap(0, 1) {
		panic("chunk: a chunk is reused while it is held")
	}
	s.free &^= 1 << c.index
	p.used += Size
	p.needed = max(p.needed, s.index+1)
	return c
}

func (p *Pool) growLocked() bool {
	memory, err := vfs.MapMemory(slabChunks * Size)
	if err != nil {
		return false // the caller does without
	}
	s := &slab{pool: p, memory: memory, index: len(p.slabs), free: allFree}
	s.cleanup = runtime.AddCleanup(s, vfs.UnmapMemory, memory)
	for i := range s.chunks {
		c := &s.chunks[i]
		c.Bytes, c.slab, c.index = (*[Size]byte)(memory[i*Size:]), s, uint8(i)
	}
	p.slabs = append(p.slabs, s)
	return true
}

func (p *Pool) put(c *Chunk) {
	if invariant.InTest() {
		copy(c.Bytes[:], freedPattern())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	c.slab.free |= 1 << c.index
	p.full = min(p.full, c.slab.index)
	p.used -= Size
}

// Used returns the size of the chunks that have a holder, in bytes.
func (p *Pool) Used() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used
}

// Mapped returns the size of the pool's memory, in bytes.
func (p *Pool) Mapped() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return int64(len(p.slabs)) * slabChunks * Size
}

// Trim gives back the memory that was not needed since the last call.
func (p *Pool) Trim() {
	p.mu.Lock()
	keep := len(p.slabs)
	for keep > p.needed && p.slabs[keep-1].free == allFree {
		keep--
	}
	unused := slices.Clone(p.slabs[keep:])
	p.slabs = slices.Delete(p.slabs, keep, len(p.slabs))
	p.full, p.needed = min(p.full, keep), 0
	p.mu.Unlock()
	for _, s := range unused {
		s.cleanup.Stop()
		vfs.UnmapMemory(s.memory)
	}
}
