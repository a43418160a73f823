package recall

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/storage/space"
)

// cache keeps parts of segment objects (see part): the newest in memory, the others in files. It
// evicts the least recently used ones. A part that a consumer has read to the end while it was in
// memory is never written to a file, so that a fast consumer causes no disk writes. The cache is
// empty at each start, because nothing is synced.
type cache struct {
	fs     vfs.FS
	space  *space.Disk
	dir    string
	config *config.Live
	clock  clock.Clock
	log    *slog.Logger
	quiet  clock.LogLimit[string]
	least  int64 // see Options.CacheMinBytes

	parts  lru[partKey, *cachedPart]
	unread atomic.Int64 // bytes that were downloaded lately and are not used yet
	coming atomic.Int64 // bytes that are being downloaded
	files  atomic.Int64 // the number of files ever created, which names the next file
	sent   atomic.Int64 // the number of files that responses are sending
	held   atomic.Int64 // the number of references to parts in memory (blocks) that responses hold

	memory struct {
		sync.Mutex
		parts []*cachedPart // oldest first
		bytes int64         // the memory that the blocks of parts take
		late  []*cachedPart // parts counted in unread, oldest first, and some that were used since
	}
}

// memoryMax returns the limit of the parts in memory, in bytes. It leaves room for two downloads of
// bucket.PartSize, but never exceeds the cache's minimum size.
func (c *cache) memoryMax() int64 {
	return min(max(c.config.Load().Memory.Scale(memoryBytes), 2*bucket.PartSize), c.least)
}

// cachedPart is about 1 MiB of a segment object in the cache: whole record batches.
type cachedPart struct {
	key    partKey
	block  atomic.Pointer[block]  // nil once the part is no longer in memory
	path   atomic.Pointer[string] // nil unless the part is in a file
	size   int64
	taken  int64        // the bytes of memory that block takes
	sum    uint32       // CRC-32C of the file; set before path
	intact atomic.Int64 // when the file was last compared with sum, in nanoseconds since 1970
	end    kafka.Offset // where the next part begins
	places []place
	empty  bool      // the part has a batch without records
	ahead  int       // how many spans (about 8 MiB each) to download ahead when a consumer reaches this part
	since  time.Time // when the part was downloaded
	used   atomic.Bool
	missed atomic.Bool // the part was not used in time, and no longer counts in cache.unread
	read   atomic.Bool // a consumer has read the part to the end
	filing atomic.Bool // toFile was called

	modified atomic.Int64 // the file's modification time when it was last compared with sum
}

// place is the position and offset of a batch in a cached part. A part records at most one place
// for every placeStep bytes.
type place struct {
	offset   kafka.Offset
	position int64
}

const placeStep = 16 << 10

const (
	// cacheLeast is the default of Options.CacheMinBytes.
	cacheLeast = 64 << 20
	// memoryBytes limits the size of the cached parts of objects that are in memory.
	memoryBytes = 64 << 20
	// sentMax limits the cache files that responses hold open. Beyond it, records are copied into
	// the response.
	sentMax = 64
	// heldMax limits the responses that are sent from memory. Beyond it, parts move to files,
	// because a response pins its whole part until the client has read it.
	heldMax = 16
	// wantedFor is how long a downloaded but unused part of an object counts against the read-ahead
	// limit. After that, its consumer is assumed to be gone.
	wantedFor = 30 * time.Second
)

func openCache(o *Options) (*cache, error) {
	if err := o.FS.RemoveAll(o.Dir); err != nil {
		return nil, fmt.Errorf("empty the cache of tiered records: %w", err)
	}
	if err := o.FS.MkdirAll(o.Dir); err != nil {
		return nil, fmt.Errorf("create the cache of tiered records: %w", err)
	}
	least := cmp.Or(o.CacheMinBytes, cacheLeast)
	disk := cmp.Or(o.Space, space.New(space.Options{FS: o.FS, Dir: o.Dir}))
	return &cache{fs: o.FS, space: disk, dir: o.Dir, config: o.Config, clock: o.Clock, log: o.Logger, least: least}, nil
}

// get returns a cached part of an object, or nil.
func (c *cache) get(k partKey) *cachedPart {
	p, _ := c.parts.get(k)
	return p
}

// put adds a part whose batches were verified. end is where the next part begins.
func (c *cache) put(k partKey, b *block, end kafka.Offset, ahead int) error {
	p := &cachedPart{key: k, size: int64(len(b.batches)), taken: b.size(), end: end, ahead: ahead, since: c.clock.Now()}
	for rest := b.batches; len(rest) > 0; {
		batch, next, err := record.Next(rest)
		if err != nil {
			return err
		}
		at := p.size - int64(len(rest))
		if n := len(p.places); n == 0 || at >= p.places[n-1].position+placeStep {
			p.places = append(p.places, place{batch.BaseOffset(), at})
		}
		p.empty = p.empty || batch.Count() == 0
		rest = next
	}
	b.hold()
	p.block.Store(b)
	c.fit()
	c.expect(p)
	for _, old := range c.parts.put(k, p, p.size) {
		c.forget(old)
	}
	c.spill(p)
	return nil
}

// forget releases the memory and the file of a part that has left the cache.
func (c *cache) forget(p *cachedPart) {
	c.use(p)
	if b := p.block.Swap(nil); b != nil {
		_ = b.Close()
	}
	if name := p.path.Swap(nil); name != nil {
		_ = c.fs.Remove(*name) // readers keep their open file; the next start removes leftovers
	}
}

// spill adds a part to the parts in memory, and makes room for it: it drops the oldest parts that a
// consumer has read to the end, then moves others to files.
func (c *cache) spill(p *cachedPart) {
	c.memory.Lock()
	c.memory.parts = append(c.memory.parts, p)
	c.memory.bytes += p.taken
	var old []*cachedPart
	for c.memory.bytes > c.memoryMax() && len(c.memory.parts) > 1 {
		i := max(0, slices.IndexFunc(c.memory.parts[:len(c.memory.parts)-1], func(p *cachedPart) bool {
			return p.read.Load() || p.block.Load() == nil || p.missed.Load() && !p.used.Load()
		}))
		c.memory.bytes -= c.memory.parts[i].taken
		old = append(old, c.memory.parts[i])
		c.memory.parts = slices.Delete(c.memory.parts, i, i+1)
	}
	c.memory.Unlock()
	for _, p := range old {
		if p.read.Load() && p.path.Load() == nil {
			c.drop(p)
		} else {
			c.toFile(p)
		}
	}
}

// drop removes a part from the cache.
func (c *cache) drop(p *cachedPart) {
	c.parts.remove(p.key, p)
	c.forget(p)
}

// toFile moves a part from memory to a file. It returns false if another call is doing so, or if
// the move failed; in that case the part has to be downloaded again.
func (c *cache) toFile(p *cachedPart) bool {
	if !p.filing.CompareAndSwap(false, true) {
		return false
	}
	b := p.block.Load()
	if b == nil || !b.hold() {
		return false
	}
	defer func() { _ = b.Close() }()
	name := path.Join(c.dir, strconv.FormatInt(c.files.Add(1), 10))
	p.sum = crc32c.Sum(b.batches)
	if err := c.write(name, b.batches); err != nil {
		_ = c.fs.Remove(name)
		c.warn("cannot write to the cache of tiered records", err)
		c.drop(p)
		return false
	}
	p.path.Store(&name)
	if c.get(p.key) != p { // the part was evicted while its file was written
		c.forget(p)
		return false
	}
	if b := p.block.Swap(nil); b != nil {
		_ = b.Close()
	}
	return true
}

func (c *cache) warn(message string, err error) {
	if suppressed, ok := c.quiet.Allow(message, c.clock.Now()); ok {
		c.log.Warn(message, "error", err, "suppressed", suppressed)
	}
}

func (c *cache) write(name string, b []byte) error {
	// Within its least size, the cache has what consumers are about to read.
	if err := c.space.Take(space.Deferred, int64(len(b))); err != nil {
		return err
	}
	f, err := c.fs.Create(name)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	return cmp.Or(err, f.Close())
}

// fit sets the size of the cache: the configured one, or less if the disk has little space.
func (c *cache) fit() {
	limit := min(c.config.Load().BucketCacheBytes, c.parts.size()+c.space.Room(space.Caches))
	c.parts.setLimit(max(limit, c.least))
}

// expect counts a part against the read-ahead limit, until it is used or wantedFor has passed.
func (c *cache) expect(p *cachedPart) {
	c.unread.Add(p.taken)
	c.memory.Lock()
	defer c.memory.Unlock()
	c.memory.late = append(c.memory.late, p)
	c.missLocked()
}

// missLocked stops counting parts whose consumers have gone away. Otherwise these parts would stop
// read-ahead for all other consumers.
func (c *cache) missLocked() {
	n, now := 0, c.clock.Now()
	for ; n < len(c.memory.late) && (c.memory.late[n].missed.Load() || now.Sub(c.memory.late[n].since) > wantedFor); n++ {
		c.miss(c.memory.late[n])
	}
	clear(c.memory.late[:n])
	c.memory.late = c.memory.late[n:]
}

func (c *cache) miss(p *cachedPart) {
	if p.missed.CompareAndSwap(false, true) {
		c.unread.Add(-p.taken)
	}
}

// use marks a cached part as used, and reports whether this is its first use.
func (c *cache) use(p *cachedPart) bool {
	first := p.used.CompareAndSwap(false, true)
	c.miss(p)
	return first
}

// crowded reports whether read-ahead should pause, because more parts would be evicted from memory
// before they are used.
func (c *cache) crowded() bool {
	full := func() bool {
		return c.unread.Load()+c.coming.Load()*3/2 > c.memoryMax()*3/4 // the factor 3/2 allows for parts that do not fill their buffers
	}
	if !full() {
		return false
	}
	c.memory.Lock()
	defer c.memory.Unlock()
	c.missLocked()
	return full()
}

// part is the unit in which an object is verified, cached and sent: as many whole entries of the
// object's index (format.Interval) as fit into partBytes. Parts are small so that they stay in the
// CPU cache. The unit of a download is a span of about 8 parts.
type part struct {
	object      *format.Object
	segment     *format.Segment
	first, last int // indexes of the first and the last interval
	end         int // the last interval of the span
}

// partBytes is the size of a part, unless one interval is larger.
const partBytes = 1 << 20

// partOf returns the part that contains s.Intervals[interval]. The part's span, its unit of
// download, consists of the intervals that begin in the same upload part (bucket.PartSize) of the
// object.
func partOf(o *format.Object, s *format.Segment, interval int) part {
	first, end := interval, interval
	n := s.Intervals[interval].Position / bucket.PartSize
	for first > 0 && s.Intervals[first-1].Position/bucket.PartSize == n {
		first--
	}
	for end+1 < len(s.Intervals) && s.Intervals[end+1].Position/bucket.PartSize == n {
		end++
	}
	p := startPart(o, s, first, end)
	for p.last < interval {
		p = startPart(o, s, p.last+1, end)
	}
	return p
}

func startPart(o *format.Object, s *format.Segment, first, end int) part {
	p := part{o, s, first, first, end}
	for p.last < end && s.Intervals[p.last+1].End()-p.position() <= partBytes {
		p.last++
	}
	return p
}

// next returns the following part in the same unit of download (span); false if p is its last.
func (p part) next() (part, bool) {
	if p.last == p.end {
		return part{}, false
	}
	return startPart(p.object, p.segment, p.last+1, p.end), true
}

// nextSpan returns the first part of the object's next unit of download (span); false at the
// object's end.
func (p part) nextSpan() (part, bool) {
	if p.end+1 == len(p.segment.Intervals) {
		return part{}, false
	}
	return partOf(p.object, p.segment, p.end+1), true
}

func (p part) position() int64 { return p.segment.Intervals[p.first].Position }

func (p part) length() int64 { return p.segment.Intervals[p.last].End() - p.position() }

// rest returns the number of bytes from the start of p to the end of its unit of download (span).
func (p part) rest() int64 { return p.segment.Intervals[p.end].End() - p.position() }

// partKey identifies a part. The key of an object contains the topic's ID and a UUID, so no other
// topic or object ever has it.
type partKey struct {
	object   string
	position int64
}

func (p part) key() partKey { return partKey{p.object.Key, p.position()} }

// span returns the name of the job that downloads the part's span. It is the same for all parts of
// a span, so that none of them is downloaded twice concurrently.
func (p part) span() string {
	return p.object.Key + "@" + strconv.FormatInt(p.position()/bucket.PartSize, 10)
}

// block is the memory that holds a part of an object. It can be reused when neither the cache nor a
// response uses it.
type block struct {
	batches []byte
	buffer  []byte // the pool's buffer that contains batches; nil if batches is on the heap
	pool    *pool
	refs    atomic.Int32
}

// hold takes a reference to the block. It returns false if the block has already been released.
func (b *block) hold() bool {
	for n := b.refs.Load(); n > 0; n = b.refs.Load() {
		if b.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

// Close releases one reference to the block.
func (b *block) Close() error {
	if b.refs.Add(-1) == 0 && b.buffer != nil {
		b.pool.put(b.buffer)
	}
	return nil
}

// size returns the memory that the block takes.
func (b *block) size() int64 { return int64(max(cap(b.batches), len(b.buffer))) }

const (
	// bufferBytes is the size of a buffer for one part. It exceeds partBytes, because a single
	// index entry (format.Interval) can be larger than that.
	bufferBytes = partBytes + partBytes/4
	// buffersMax bounds the buffers: those of the cache, of responses and of downloads. Further
	// downloads wait.
	buffersMax = 80
	// freeMax is the number of free buffers beyond which their memory is released.
	freeMax = 16
	// smallBytes is the size up to which a part does not need a buffer.
	smallBytes = bufferBytes / 8
)

// pool has the buffers for cached parts. They are outside the heap, because the garbage collector
// lets the heap grow to a multiple of what is in use.
type pool struct {
	used chans.Semaphore // has a token for each buffer in use
	mu   sync.Mutex
	free [][]byte // most recently used last: that buffer may still be in the processor's caches
	keep int      // free buffers beyond this number are unmapped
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
