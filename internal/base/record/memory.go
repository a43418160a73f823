package record

import (
	"math/bits"

	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
)

// fitting holds the limits of Codecs on a node with little memory. The zero value sets no limits.
type fitting struct {
	// batchMax limits the batches of clients, as stored and decompressed, in bytes: replication,
	// compaction and all readers of records hold whole batches. It is a power of two. Batches that
	// are already stored can have any size.
	batchMax int64
	// A decoder or an encoder takes megabytes, and each connection may need one.
	decoders, recompressors slots
}

// NewCodecs returns Codecs for a node with a memory limit.
func NewCodecs(limit memory.Limit) *Codecs {
	if !limit.Small() {
		return new(Codecs)
	}
	return &Codecs{fitting: fitting{
		batchMax: 1 << (bits.Len64(uint64(limit.Scale(zstdWindowMax))) - 1),
		decoders: make(slots, limit.Count(16, 1)), recompressors: make(slots, limit.Count(8, 1)),
	}}
}

// errNoMemory refuses a batch above batchMax.
func (c *Codecs) errNoMemory(what string) error {
	return kafka.ErrMessageTooLarge.With("%s exceeds the %d MiB that the node's memory limit allows; send smaller batches, or give the node more memory",
		what, c.batchMax>>20)
}

// windows returns the zstd window sizes to try, in order, for decoding up to limit bytes. The
// caller tries the next one if a window was too small. 0 stands for the default, which depends on
// the size of the input; see zstdWindow.
func (c *Codecs) windows(limit int64) (windows [3]uint64, n int) {
	switch {
	case c.batchMax == 0:
		return [3]uint64{0, zstdWindowMax}, 2
	case limit <= c.batchMax: // no content refers further back than its own size
		return [3]uint64{0, uint64(c.batchMax)}, 2
	}
	return [3]uint64{0, uint64(c.batchMax), zstdWindowMax}, 3
}

// slots is a semaphore; nil admits everyone.
type slots chan struct{}

func (s slots) take() {
	if s != nil {
		s <- struct{}{}
	}
}

func (s slots) release() {
	if s != nil {
		<-s
	}
}
