package recall

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"chronik/internal/base/chans"
)

// block is the memory that holds a part. It can be reused when neither the cache nor a response
// uses it.
type block struct {
	batches []byte
	buffer  []byte // the pool's buffer that contains batches; nil if batches is on the heap
	pool    *pool
	refs    atomic.Int32
}

// hold returns false if the block is no longer in use.
func (b *block) hold() bool {
	for n := b.refs.Load(); n > 0; n = b.refs.Load() {
		if b.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

// Close ends one use.
func (b *block) Close() error {
	if b.refs.Add(-1) == 0 && b.buffer != nil {
		b.pool.put(b.buffer)
	}
	return nil
}

// size returns the memory that the block takes.
func (b *block) size() int64 { return int64(max(cap(b.batches), len(b.buffer))) }

const (
	// bufferBytes is the size of a buffer. An interval can be larger than a part.
	bufferBytes = partBytes + partBytes/4
	// buffersMax bounds the buffers: those of the cache, of responses and of downloads. Further
	// downloads wait.
	buffersMax = 80
	// freeMax is the number of free buffers beyond which their memory is released.
	freeMax = 16
	// smallBytes is the size up to which a part does not need a buffer.
	smallBytes = bufferBytes / 8
)

// pool has the buffers. They are outside the heap, because the garbage collector lets the heap grow
// to a multiple of what is in use.
type pool struct {
	used chans.Semaphore // has a token for each buffer in use
	mu   sync.Mutex
	free [][]byte // most recently used last: that buffer may still be in the processor's caches
	keep int      // beyond this number, free buffers are unmapped
}

func newPool() *pool { return &pool{used: make(chans.Semaphore, buffersMax), keep: freeMax} }

// block returns memory for n bytes. It waits while all buffers are in use.
func (p *pool) block(ctx context.Context, n int64) (*block, error) {
	b := &block{pool: p}
	b.refs.Store(1)
	if n <= smallBytes || n > bufferBytes {
		b.batches = make([]byte, n)
		return b, nil
	}
	if err := p.used.Acquire(ctx); err != nil {
		return nil, err
	}
	var err error
	if b.buffer, err = p.get(); err != nil {
		p.used.Release()
		return nil, err
	}
	b.batches = b.buffer[:n:n]
	return b, nil
}

func (p *pool) get() ([]byte, error) {
	p.mu.Lock()
	if n := len(p.free); n > 0 {
		b := p.free[n-1]
		p.free = p.free[:n-1]
		p.mu.Unlock()
		return b, nil
	}
	p.mu.Unlock()
	b, err := unix.Mmap(-1, 0, bufferBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return nil, fmt.Errorf("no memory for records from the bucket: %w", err)
	}
	return b, nil
}

func (p *pool) put(b []byte) {
	p.mu.Lock()
	keep := len(p.free) < p.keep
	if keep {
		p.free = append(p.free, b)
	}
	p.mu.Unlock()
	if !keep {
		_ = unix.Munmap(b) // it fails only for memory that is not mapped
	}
	p.used.Release()
}

// close releases the free buffers. Responses may still use others.
func (p *pool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.free {
		_ = unix.Munmap(b)
	}
	p.free, p.keep = nil, 0
}
