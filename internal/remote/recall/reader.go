package recall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
	"chronik/internal/storage/space"
)

// Options configure a Reader.
type Options struct {
	Bucket bucket.Bucket
	// Directory returns the cluster's directory in the bucket; see metadata.Image.BucketDirectory.
	Directory func() string
	// Follows reports whether this cluster is a standby. It may be nil.
	Follows func() bool
	FS      vfs.FS
	Dir     string // the cache's directory; its content is deleted at startup
	// Space owns the space of the disk of Dir. With nil, the cache may use all of it.
	Space *space.Disk
	// CacheMinBytes is the size of the cache if the disk is short of space; 64 MiB if 0.
	CacheMinBytes int64
	Config        *config.Live
	Codecs        *record.Codecs
	Clock         clock.Clock
	Logger        *slog.Logger
}

// Reader reads tiered records for the partitions of this node. It implements replica.Remote.
type Reader struct {
	o         Options
	catalog   catalog
	loader    loader
	cache     *cache
	downloads *downloads
	streams   streams
	lookups   lru[string, lookup] // by key of the object; see Stored
	searches  chans.Semaphore     // has a slot for each search by time
}

const (
	// manifestBytes and segmentBytes limit the memory for cached manifests and object indexes.
	manifestBytes = 32 << 20
	segmentBytes  = 32 << 20
	// searchesMax is the number of concurrent downloads for searches by time.
	searchesMax = 16
)

// NewReader returns a Reader with an empty cache. Fetches are pending until Run has begun.
func NewReader(o Options) (*Reader, error) {
	c, err := openCache(&o)
	if err != nil {
		return nil, err
	}
	r := &Reader{o: o, cache: c, streams: streams{clock: o.Clock}, searches: make(chans.Semaphore, searchesMax)}
	r.downloads = newDownloads(&r.o)
	r.catalog = catalog{o: &r.o, downloads: r.downloads, streams: &r.streams}
	r.loader = loader{o: &r.o, downloads: r.downloads, streams: &r.streams, cache: c}
	limit := o.Config.Load().Memory
	r.catalog.heads.limit, r.catalog.older.limit = limit.Scale(manifestBytes/2), limit.Scale(manifestBytes/2)
	r.lookups.limit = lookupBytes
	r.loader.segments.limit = limit.Scale(segmentBytes)
	return r, nil
}

// Run downloads the records that fetches ask for, until ctx ends.
func (r *Reader) Run(ctx context.Context) {
	var expiry sync.WaitGroup
	expiry.Go(func() { r.cache.expireLoop(ctx) })
	r.downloads.workers.Run(ctx)
	expiry.Wait()
	r.cache.removeFiles()
	r.streams.close()
	r.downloads.buffers.close()
}

// Read implements replica.Remote.
func (r *Reader) Read(q replica.RemoteRead) (replica.FetchResult, error) {
	for {
		res, err := r.read(&q)
		switch {
		case errors.Is(err, errPending):
			return replica.FetchResult{Pending: true, Next: q.From}, nil
		case errors.Is(err, errEvicted):
		case err == nil && res.Records.Len() == 0 && !res.Full && res.Next > q.From && res.Next < min(q.Limit, q.Tier.End):
			q.From = res.Next // skip offsets without records at the end of the cached part
		default:
			return res, err
		}
	}
}

func (r *Reader) read(q *replica.RemoteRead) (res replica.FetchResult, err error) {
	o, err := r.catalog.object(q.RemoteLog, q.From, q.Wake)
	if err != nil {
		return res, err
	}
	s, err := r.loader.segment(o, q.Wake)
	if err != nil {
		return res, err
	}
	if len(s.Intervals) == 0 { // compaction removed all records before the topic was tiered
		res.Next = min(q.Limit, o.End)
		return res, nil
	}
	p := partOf(o, s, s.Find(q.From))
	c := r.cache.get(p.key())
	if c == nil {
		err := r.download(q, p)
		if c = r.cache.get(p.key()); c == nil { // otherwise the part has just arrived
			return res, err
		}
	}
	records, at, err := r.cache.read(c, cut{from: q.From, limit: min(q.Limit, o.End), maxBytes: int64(q.MaxBytes), atLeastOne: q.MinOneBatch})
	if err != nil {
		return res, err
	}
	if r.cache.use(c) {
		r.readAhead(q, p, c)
	}
	r.readBehind(q, p, c.ahead)
	if at.next >= c.end {
		c.read.Store(true)
	}
	res.Records, res.Next, res.Full = records, at.next, at.full
	if records.Len() == 0 {
		return res, nil
	}
	res.MayHaveEmpty = c.empty
	res.More = !res.Full && res.Next < q.Limit
	if q.Aborted {
		res.Aborted = abortedIn(o, s, q.From, res.Next)
	}
	return res, nil
}

// readAhead is called when a consumer has reached p, about 1 MiB of an object. It starts the
// download of the next spans (ranges of about 8 MiB), up to the records that are in local files. A
// small object counts by its size, not as a whole span.
func (r *Reader) readAhead(q *replica.RemoteRead, p part, reached *cachedPart) {
	next := request{ahead: reached.ahead, whole: r.o.Clock.Now().Sub(reached.since) < streamIdle}
	end := q.LocalStart
	if backward(q) {
		end = min(end, q.Backward.To)
		next.whole = false
	}
	left, o := int64(next.ahead)*bucket.PartSize, p.object
	p, more := p.nextSpan()
	for left >= partBytes && !r.cache.crowded() { // a span can be a little smaller than bucket.PartSize
		switch {
		case more && p.segment.Intervals[p.first].Offset < min(end, o.End):
			next.part = p
			r.loader.downloadAhead(next)
			left -= p.rest()
			p, more = p.nextSpan()
		case o.End >= min(end, q.Tier.End):
			return
		default:
			following, err := r.catalog.object(q.RemoteLog, o.End, nil)
			if err != nil {
				return
			}
			o = following
			s, open := r.loader.segments.get(o.Key)
			if more = open && len(s.Intervals) > 0; more {
				p = partOf(o, s, s.Find(o.Start))
			} else if !open { // openAhead downloads the first span; the others follow once a consumer reads on
				r.loader.openAhead(o, o.Start, next)
				left -= o.Size
			}
		}
	}
}

// abortedIn is like abortedBetween, for one object. Transactions that were open where a fork ended
// (o.Undecided) count as aborted.
func abortedIn(o *format.Object, s *format.Segment, from, to kafka.Offset) []log.AbortedTransaction {
	all := s.Aborted
	for _, t := range o.Undecided {
		all = append(all[:len(all):len(all)], log.AbortedTransaction{ProducerID: t.Producer, FirstOffset: t.First, LastOffset: o.End - 1})
	}
	return abortedBetween(all, from, to)
}

// abortedBetween returns the aborted transactions with records in [from, to), by first offset.
func abortedBetween(all []log.AbortedTransaction, from, to kafka.Offset) []log.AbortedTransaction {
	found := lists.Filter(all, func(a log.AbortedTransaction) bool { return a.FirstOffset < to && a.LastOffset >= from })
	slices.SortFunc(found, func(a, b log.AbortedTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	return found
}

// await repeats try until its result does not depend on a download any more.
func (r *Reader) await(ctx context.Context, try func(wake chan<- struct{}) error) error {
	wake := make(chan struct{}, 1)
	for {
		err := try(wake)
		if !errors.Is(err, errPending) {
			return err
		}
		// Poll too, because nothing signals when a failed download may be retried.
		if !pace.SleepOrWake(ctx, r.o.Clock, downloadRetryMin, wake) {
			return r.timeout()
		}
	}
}

func (r *Reader) timeout() error {
	return kafka.ErrRequestTimedOut.With("the bucket %s did not answer in time", r.o.Bucket.Name())
}

// Stats are counters since the start, and the current state.
type Stats struct {
	Bytes      int64 // bytes downloaded
	Failures   int64 // failed downloads
	Waiting    int   // downloads that wait or run
	CacheBytes int64
}

// Stats returns the current values.
func (r *Reader) Stats() Stats {
	return Stats{Bytes: r.downloads.bytes.Load(), Failures: r.downloads.failed.Load(), Waiting: r.downloads.waiting(), CacheBytes: r.cache.parts.size()}
}

// errPending means that the needed data are being downloaded.
var errPending = errors.New("the download has not finished")

// errEvicted means that a downloaded part of an object is no longer in the cache.
var errEvicted = errors.New("no longer in the cache")

// damagedError means that the content of an object is not what chronik wrote.
type damagedError struct {
	object string
	err    error
}

func damaged(b bucket.Bucket, key string, err error) error {
	return &damagedError{strings.TrimSuffix(b.Name(), "/") + "/" + key, err}
}

func (e *damagedError) Error() string { return fmt.Sprintf("%s is damaged: %v", e.object, e.err) }
func (e *damagedError) Unwrap() error { return e.err }

// lost reports whether an error means that the bucket does not have an object, or that the object's
// content is wrong.
func lost(err error) bool {
	return errors.As(err, new(*damagedError)) || errors.Is(err, bucket.ErrNotFound)
}

// producersLostAfter is how long a log waits for producer state that is missing from the bucket
// before continuing without it. In a replicated bucket, the state may arrive late.
const producersLostAfter = time.Minute

// Producers implements replica.Remote.
func (r *Reader) Producers(img *metadata.Image, l replica.RemoteLog) replica.ReadProducers {
	if forked(img, l) {
		return nil
	}
	return (&producers{r: r, log: l, since: r.o.Clock.Now()}).attempt
}

// forked reports whether the tier ends with records shared from another topic. Their producer state
// does not apply to the fork.
func forked(img *metadata.Image, l replica.RemoteLog) bool {
	topic, i := img.TopicByID(l.Partition.Topic), int(l.Partition.Partition)
	return topic != nil && l.Tier.Generation == 0 && slices.ContainsFunc(topic.Shares, func(s metadata.Share) bool {
		return i < len(s.Ends) && s.Ends[i] >= l.Tier.End
	})
}

// producers reads the state of the producers at the end of a tier, in several attempts.
type producers struct {
	r   *Reader
	log replica.RemoteLog

	mu     sync.Mutex
	since  time.Time // the time of the first attempt, or of the last attempt that the bucket did not answer
	failed bool      // the last attempt failed
}

func (p *producers) attempt(ctx context.Context) ([]byte, error) {
	l, o := p.log, &p.r.o
	state, err := p.r.readProducers(ctx, l)
	missing := lost(err)
	if err == nil {
		err = log.ResetState{Offset: l.Tier.End, Producers: state}.Check()
		missing = err != nil
	}
	if err == nil || ctx.Err() != nil {
		return state, err
	}
	p.mu.Lock()
	now, first := o.Clock.Now(), !p.failed
	if p.failed = true; !missing {
		p.since = now // missing state may have been delayed by this failure
	}
	waited := now.Sub(p.since)
	p.mu.Unlock()
	if missing {
		err = kafka.ErrCorruptMessage.With("%v", err)
	}
	about := []any{"topic", l.Topic, "partition", l.Partition.Partition, "tierEnd", int64(l.Tier.End), "error", err}
	if waited >= producersLostAfter {
		o.Logger.Error("the producer state for the last uploaded offset is missing from the bucket; "+
			"retried batches may be duplicated", about...)
		return nil, nil
	}
	if first {
		o.Logger.Warn("cannot continue a log after its last offset in remote storage; trying again", about...)
	}
	return nil, err
}

func (r *Reader) readProducers(ctx context.Context, l replica.RemoteLog) ([]byte, error) {
	id := format.ID(l.Tier.Manifest)
	h, ok := r.catalog.heads.get(l.Partition)
	if !ok || h.id != id {
		m, _, err := r.catalog.loadManifest(ctx, format.ManifestKey(r.o.Directory(), l.Partition, id), id)
		if err != nil {
			return nil, err
		}
		h = &head{manifest: m}
	}
	if len(h.manifest.Objects) == 0 {
		return nil, nil
	}
	o := &h.manifest.Objects[len(h.manifest.Objects)-1]
	// The object comes from a fork's source topic, whose producer state does not apply here.
	if name, _ := format.ParseKey(o.Key); name.Partition != l.Partition || name.End != l.Tier.End {
		return nil, nil
	}
	content := bucket.NewReader(ctx, r.o.Bucket, o.Key)
	s, err := r.loader.decode(o, content)
	if err != nil {
		return nil, err
	}
	state, err := s.ReadProducers(content)
	if err != nil && !bucket.IsError(err) {
		err = damaged(r.o.Bucket, o.Key, err)
	}
	return state, err
}
