package log

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/chunk"
	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
)

// The limits on all tails of a node, with plenty of memory.
const (
	// cachedPool is the memory of tails on their way to the page cache: a chunk for each of
	// 1,000. One tail has up to cachedTail bytes.
	cachedPool = 32 << 20
	cachedTail = 128 << 10
	// directPool and directTail replace them for direct writes, which need larger pieces. The
	// chunks take the place of the page cache then, so a quarter of them stays for readers.
	directPool = 256 << 20
	directTail = 8 << 20
	keptPart   = 4
	// A tail reserves disk space in steps that double from reserveMin to reserveMax, as long as all
	// steps together stay within reserveAll. That also limits the number of tails.
	reserveMin = 128 << 10
	reserveMax = 1 << 20
	reserveAll = 128 << 20
	// trimDelay is the least time for which free chunks stay in the pool. Fresh memory costs as
	// much as fresh pages of the page cache, so a load that comes in bursts should find them again.
	trimDelay = 30 * time.Second
)

// way says how bytes get to the disk.
type way bool

const (
	cached way = false // through the page cache
	direct way = true  // past it; see Files.SparesCache
)

func (f *Files) way() way { return way(f.SparesCache != nil && f.SparesCache()) }

// tailPool is what the tails of a node share.
type tailPool struct {
	chunks chunk.Pool
	writer vfs.DirectWriter
	count  atomic.Int64 // tails that have reserved space
	steps  atomic.Int64 // their steps together, in bytes
	kept   atomic.Int64 // bytes in chunks that are also in their files
	direct atomic.Int64 // see Files.DirectBytes

	storedReads, droppedReads atomic.Int64 // see Files.TakeLateReads

	mu struct {
		sync.Mutex
		writes []keptWrite // oldest first
		timer  clock.Timer // runs while there are tails or chunks
		closed bool
	}
}

// keptWrite is a write whose chunks have stayed in their tail.
type keptWrite struct {
	file *tailFile
	end  int64
}

// tailLimits are sizes in bytes.
type tailLimits struct {
	unwritten int64 // of one tail
	// first and more limit the pool's use when a tail takes a chunk: one that has no unwritten
	// bytes, and one that has. The first chunk saves the most writes, so room is left for those.
	first, more int64
}

func (f *Files) tailLimits(way way) tailLimits {
	if way == direct {
		return tailLimits{directTail, f.directPool, f.directPool}
	}
	size, kept := f.Memory.Scale(cachedPool), f.tails.kept.Load()
	return tailLimits{cachedTail, kept + size, kept + size/2}
}

// DirectPiece returns how many bytes of a segment should wait for a direct write, so that all tails
// fit into the pool. Tails that fill together are written in turn, and grow by half meanwhile. It
// is a power of two.
func (f *Files) DirectPiece() int64 {
	pool := f.directPool
	most := (pool - pool/keptPart) * 2 / 3 / max(f.tails.count.Load(), 1)
	return 1 << bits.Len64(uint64(most/2))
}

// TailBytes returns the memory of all tails.
func (f *Files) TailBytes() int64 { return f.tails.chunks.Mapped() }

// DirectBytes returns how many bytes the tails have written past the page cache.
func (f *Files) DirectBytes() int64 { return f.tails.direct.Load() }

// nextStep returns the step of a tail's next reservation. last is 0 for a new tail, and so is the
// result if there are too many.
func (f *Files) nextStep(last int64, c clock.Clock) int64 {
	p, most := &f.tails, f.Memory.Scale(reserveAll)
	if last > 0 { // leave room for new tails
		most /= 2
	}
	step := max(min(2*last, reserveMax), reserveMin)
	if p.steps.Add(step-last) > most {
		p.steps.Add(last - step)
		return last
	}
	if last == 0 {
		p.begin(c)
	}
	return step
}

func (p *tailPool) begin(c clock.Clock) {
	p.count.Add(1)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.timer == nil && !p.mu.closed {
		p.mu.timer = c.AfterFunc(trimDelay, p.trim)
	}
}

func (p *tailPool) end(step int64) {
	p.count.Add(-1)
	p.steps.Add(-step)
}

// trim runs every trimDelay, and gives back the memory that was not needed meanwhile.
func (p *tailPool) trim() {
	p.chunks.Trim()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.kept.Load() == 0 {
		p.mu.writes = nil
	}
	if idle := p.count.Load() == 0 && p.chunks.Mapped() == 0; idle || p.mu.closed {
		p.mu.timer = nil
		return
	}
	p.mu.timer.Reset(trimDelay)
}

func (p *tailPool) close() {
	p.chunks.Trim() // the first call only forgets what was needed
	p.chunks.Trim()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.closed, p.mu.writes = true, nil
	if p.mu.timer != nil {
		p.mu.timer.Stop()
	}
}

// keep leaves the chunks of a write to readers, and frees those of the node's oldest writes. So a
// consumer is served from memory while it is less than the kept bytes behind, in all partitions
// together. The caller holds no tail's mutex.
func (f *Files) keep(w keptWrite) {
	p, most := &f.tails, f.directPool/keptPart
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.writes = append(p.mu.writes, w)
	for n := len(p.mu.writes); n > 0 && (p.kept.Load() > most || n > directPool/chunk.Size); n-- {
		oldest := p.mu.writes[0]
		p.mu.writes[0] = keptWrite{}
		p.mu.writes = p.mu.writes[1:]
		oldest.file.dropWritten(oldest.end)
	}
}
