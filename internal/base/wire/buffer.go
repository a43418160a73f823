package wire

import (
	"math/bits"
	"sync"
)

// Buffer is a pooled byte slice. Its owner may append to B, also beyond its capacity.
type Buffer struct {
	B     []byte
	class int // size class; -1 if it is too large for the pool
}

// There are four size classes per power of two, from 512 B to 8 MiB, so that at most a fifth of a
// buffer is unused. Larger buffers are not pooled.
const (
	minBufferBits = 9
	maxBufferBits = 23
	bufferClasses = (maxBufferBits-minBufferBits)*4 + 1
)

// Buffers is a pool of Buffers by size class.
type Buffers struct{ classes [bufferClasses]sync.Pool }

// classOf returns the smallest class with at least n bytes, -1 if there is none.
func classOf(n int) int {
	if n <= 1<<minBufferBits {
		return 0
	}
	if n > 1<<maxBufferBits {
		return -1
	}
	exp := bits.Len(uint(n-1)) - 1 // 1<<exp < n <= 2<<exp
	step := (n - 1 - 1<<exp) >> (exp - 2)
	return (exp-minBufferBits)*4 + step + 1
}

func classSize(class int) int {
	return (4 + class%4) << (class/4 + minBufferBits - 2)
}

// Get returns an empty buffer with a capacity of at least n bytes.
func (p *Buffers) Get(n int) *Buffer {
	class := classOf(n)
	if class < 0 {
		return &Buffer{B: make([]byte, 0, n), class: -1}
	}
	if b, ok := p.classes[class].Get().(*Buffer); ok {
		b.B = b.B[:0]
		return b
	}
	return &Buffer{B: make([]byte, 0, classSize(class)), class: class}
}

// Free returns a buffer to the pool. The caller must not use it afterwards. b may be nil.
func (p *Buffers) Free(b *Buffer) {
	if b == nil {
		return
	}
	// If the owner has appended beyond the capacity, B has a size chosen by the runtime: use the
	// largest class that fits into it.
	if class := classOf(cap(b.B)); class >= 0 {
		if classSize(class) > cap(b.B) {
			class--
		}
		if class >= 0 {
			b.class = class
			p.classes[class].Put(b)
		}
	}
}
