package search

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/replica"
	"chronik/internal/views/search/index"
	"chronik/internal/views/search/text"
)

const (
	indexInterval = time.Second // how often to look for new records
	sweepInterval = time.Minute // how often to look for files to delete
	buildRetry    = time.Minute // the pause after an error, such as a damaged range of the log
	// rangeFirst is the number of records that are assumed to fit into one index file, until the
	// partition has filled a file.
	rangeFirst = 500_000
)

// indexer builds indexes. It belongs to one goroutine.
type indexer struct {
	s       *Service
	r       reader
	words   text.Splitter
	builder index.Builder
	pacer   pacer
	perFile map[kafka.TopicPartition]kafka.Offset // how many offsets the last full file covered
	small   map[kafka.TopicPartition]kafka.Offset // the last stable offset at which a log had too few unindexed records to index them
	later   map[kafka.TopicPartition]time.Time    // when to try again after an error

	renewLater map[kafka.TopicPartition]time.Time // like later, for the renewal of files from older releases
	renewPause time.Time                          // pauses the renewal of all partitions, since the bucket may be unreachable

	eraseLater map[kafka.TopicPartition]time.Time // when files may next be retired for erasure

	warned   uint64       // the last request of EraseRemoved whose failure was logged
	reviewed registryMark // the registry's state when all files were last checked against it
}

func newIndexer(s *Service) *indexer {
	return &indexer{s: s, r: reader{codecs: s.o.Codecs, since: NoTime}, pacer: pacer{s: s}, perFile: map[kafka.TopicPartition]kafka.Offset{},
		small: map[kafka.TopicPartition]kafka.Offset{}, later: map[kafka.TopicPartition]time.Time{}, renewLater: map[kafka.TopicPartition]time.Time{},
		eraseLater: map[kafka.TopicPartition]time.Time{}}
}

// Run builds indexes until ctx ends. Searches in progress end when Run returns.
func (s *Service) Run(ctx context.Context) {
	defer close(s.stopped)
	contain.Restarting(s.o.Clock, s.index)(ctx)
}

func (s *Service) index(ctx context.Context) {
	x := newIndexer(s)
	var swept time.Time
	for ctx.Err() == nil {
		if now := s.o.Clock.Now(); now.Sub(swept) >= sweepInterval {
			for _, chore := range []func(){func() { x.review(ctx) }, x.erase, x.sweep} {
				_ = contain.Run(chore) // it must not hold up the others, or the indexes
			}
			swept = now
		}
		// The only error is a panic, which is logged. Receipts wait until a later call succeeds.
		_ = contain.Run(x.eraseListed)
		_ = contain.Run(x.eraseRemoved)
		if more := x.pass(ctx); !more && !clock.Sleep(ctx, s.o.Clock, indexInterval) {
			return
		}
	}
}

// pass builds at most one index file for each partition. It returns whether there is more to do.
func (x *indexer) pass(ctx context.Context) (more bool) {
	x.measure()
	for _, id := range x.s.o.Indexed() {
		if ctx.Err() != nil || x.s.o.Clock.Now().Before(x.later[id]) {
			continue
		}
		l, err := x.s.o.Log(id)
		if err != nil {
			continue
		}
		built, err := contain.Get(func() (bool, error) { return x.partition(ctx, id, l) })
		if errors.Is(err, contain.ErrPanic) {
			x.r, x.words, x.builder = reader{codecs: x.s.o.Codecs, since: NoTime}, text.Splitter{}, index.Builder{}
		}
		if err != nil && ctx.Err() == nil && !moved(err) {
			x.later[id] = x.s.o.Clock.Now().Add(buildRetry)
			x.s.o.Logger.Warn("cannot build the search index; trying again later", "partition", id, "error", err)
		}
		if built {
			x.measure()
		}
		more = more || built && err == nil
	}
	return more
}

// moved reports whether an error means that a partition has another leader or leader epoch, or was
// deleted.
func moved(err error) bool {
	return errors.Is(err, kafka.ErrNotLeaderOrFollower) || errors.Is(err, kafka.ErrFencedLeaderEpoch) || errors.Is(err, kafka.ErrUnknownTopicOrPartition)
}

// measure updates the metric of unindexed records.
func (x *indexer) measure() {
	var lag int64
	for _, id := range x.s.o.Indexed() {
		l, err := x.s.o.Log(id)
		if err != nil {
			continue
		}
		files, err := x.s.folder(id).files()
		if o, lost := l.Snapshot(kafka.NoLeaderEpoch); lost == nil && err == nil {
			lag += unindexed(files, o.LocalStart, o.LastStable)
		}
	}
	x.s.stats.unindexed.Store(lag)
}

// partition builds an index file for a partition's newest unindexed records, if there are enough of
// them.
func (x *indexer) partition(ctx context.Context, id kafka.TopicPartition, l Log) (built bool, err error) {
	o, err := l.Snapshot(kafka.NoLeaderEpoch)
	if err != nil { // another node leads the partition
		return false, err
	}
	f := x.s.folder(id)
	files, err := f.files()
	if err != nil {
		return false, err
	}
	if files, err = x.current(ctx, f, files, l, o); err != nil {
		return false, err
	}
	if x.s.o.DiskFull() {
		return false, nil
	}
	from, to, ok := x.gap(id, files, l, o)
	if !ok {
		return x.renew(ctx, id, l, o)
	}
	err = x.extend(ctx, id, l, o, from, to)
	return err == nil, err
}

// extend adds a file to the index, for a range or for its first part.
func (x *indexer) extend(ctx context.Context, id kafka.TopicPartition, l Log, o replica.Snapshot, from, to kafka.Offset) error {
	file, err := x.build(ctx, id, l, o.LeaderEpoch, from, to)
	if err != nil {
		return err
	}
	f := x.s.folder(id)
	if err := f.remove(f.replace(file)...); err != nil {
		return err
	}
	return x.join(ctx, id, file)
}

// current deletes the files below the log's start, and the files whose records the log has lost. It
// returns the remaining files.
func (x *indexer) current(ctx context.Context, f *folder, files []indexFile, l Log, o replica.Snapshot) ([]indexFile, error) {
	ctx, cancel := context.WithTimeout(ctx, bucketPatience) // a log that no longer knows a file's epoch asks the bucket
	defer cancel()
	ends := map[kafka.LeaderEpoch]kafka.Offset{}
	var old []indexFile
	for _, file := range files {
		end, known := ends[file.epoch]
		if file.end <= o.LocalStart { // only the bucket can validate this file; searches ask it
			end, known = file.end, true
		}
		if !known {
			e, err := l.EndOffsetForEpoch(ctx, file.epoch, o.LeaderEpoch)
			if err != nil {
				return nil, err
			}
			if end = e.Offset; e.Epoch != file.epoch {
				end = kafka.NoOffset
			}
			ends[file.epoch] = end
		}
		if file.end <= o.LogStart || file.end > end {
			old = append(old, file)
		}
	}
	if len(old) == 0 {
		return files, nil
	}
	if err := f.remove(old...); err != nil {
		return nil, err
	}
	return f.files()
}

func unindexed(files []indexFile, from, to kafka.Offset) int64 {
	left := int64(to - from)
	for _, f := range files {
		left -= int64(max(0, min(f.end, to)-max(f.start, from)))
	}
	return max(0, left)
}

// gap returns the newest range of local records that has no index and is large enough to get one.
func (x *indexer) gap(id kafka.TopicPartition, files []indexFile, l Log, o replica.Snapshot) (from, to kafka.Offset, ok bool) {
	for to = o.LastStable; to > o.LocalStart; to = from {
		file, found, start, _ := around(files, to-1, o.LocalStart, to)
		if from = start; found {
			from = file.start
			continue
		}
		if to == o.LastStable && !x.enough(id, l, from, to) {
			continue
		}
		if perFile := cmp.Or(x.perFile[id], rangeFirst); to-from > 2*perFile { // the newest records first: most searches are for them
			from = to - perFile
		}
		return from, to, true
	}
	return 0, 0, false
}

// enough reports whether the records at the end of a log are worth an index. It reads no records.
func (x *indexer) enough(id kafka.TopicPartition, l Log, from, to kafka.Offset) bool {
	if x.small[id] == to {
		return false
	}
	res, err := l.Fetch(replica.FetchRequest{From: from, MaxBytes: x.s.unindexedMin, MinOneBatch: true, Isolation: replica.ReadCommitted,
		LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch})
	if err != nil {
		return false
	}
	size := res.Records.Len()
	res.Records.Release()
	if size >= x.s.unindexedMin || res.Full || res.More || res.Pending {
		return true
	}
	x.small[id] = to
	return false
}

// build writes an index file for a range, or for as much of the range as fits into one file. It
// fails if the leader epoch ends meanwhile, because an unclean election may have replaced the
// records.
func (x *indexer) build(ctx context.Context, id kafka.TopicPartition, l Log, leader kafka.LeaderEpoch, from, to kafka.Offset) (indexFile, error) {
	b := &x.builder
	b.Reset(from)
	d := x.s.newDecoder(id.Topic)
	d.done = ctx.Done()
	full := func() bool { return b.Blocks() >= x.s.blocksMax || len(d.uses) >= usesMax }
	var invalid, undecoded error
	var decoded record.View
	erased := x.s.erased(id)
	err := x.read(ctx, l, from, to, func(batch record.Batch, data []byte) bool {
		b.Batch(len(batch))
		invalid = batch.Views(data, func(r *record.View) bool {
			if r.Offset < from || r.Offset >= to || !erased.Empty() && erased.Has(batch.LeaderEpoch(), r.Offset) {
				return r.Offset < to
			}
			if decoded, undecoded = d.decode(ctx, r, keyAndValue); undecoded != nil {
				return false
			}
			if d.tooLarge {
				b.Incomplete()
			}
			undecoded = d.splitting(&x.words, func() {
				x.words.Split(&decoded)
				b.Undecodable(d.misfit, opaqueParts(&decoded, &x.words))
				b.Add(&decoded, &x.words)
			})
			if full() {
				to = r.Offset + 1
			}
			return undecoded == nil && !full()
		})
		return invalid == nil && undecoded == nil && !full() && x.pacer.pause(ctx)
	})
	if err = errors.Join(err, invalid, undecoded, ctx.Err()); err != nil {
		return indexFile{}, err
	}
	b.End(to)
	b.Schemas = d.list()
	epoch, err := epochAt(ctx, l, leader, to)
	if err != nil {
		return indexFile{}, err
	}
	if full() {
		x.perFile[id] = to - from
	}
	x.s.stats.records.Add(b.Records)
	x.s.stats.bytes.Add(b.Bytes)
	return x.write(id, indexFile{start: from, end: to, epoch: epoch, blocks: b.Blocks()})
}

// read is like reader.read, but waits for the bucket: records may leave the disk while they are
// indexed. visit may call the pacer.
func (x *indexer) read(ctx context.Context, l Log, from, to kafka.Offset, visit func(record.Batch, []byte) bool) error {
	defer x.pacer.start().End()
	wake := make(chan struct{}, 1)
	for advanced := x.s.o.Clock.Now(); ; {
		next, err := x.r.read(ctx, l, from, to, math.MaxInt, wake, visit)
		if !errors.Is(err, errBucket) {
			return err
		}
		if now := x.s.o.Clock.Now(); next > from {
			from, advanced = next, now
		} else if now.Sub(advanced) >= bucketPatience {
			return err
		}
		if err := awaitRecords(ctx, x.s.o.Clock, wake); err != nil {
			return err
		}
	}
}

// epochAt returns the leader epoch of the record before an offset. leader is the current leader
// epoch.
func epochAt(ctx context.Context, l Log, leader kafka.LeaderEpoch, end kafka.Offset) (kafka.LeaderEpoch, error) {
	disk, err := l.Log()
	if err != nil {
		return kafka.NoLeaderEpoch, err
	}
	found := disk.EpochForOffset(end - 1)
	if o, err := l.Snapshot(leader); err != nil || end > o.LocalStart && found != kafka.NoLeaderEpoch {
		return found, err
	}
	ctx, cancel := context.WithTimeout(ctx, bucketPatience) // the record may be only in the bucket
	defer cancel()
	for epoch := leader; ; {
		// Ask for the end of the previous epoch, which is where this epoch begins.
		before, err := l.EndOffsetForEpoch(ctx, epoch-1, leader)
		if err != nil {
			return kafka.NoLeaderEpoch, err
		}
		if before.Epoch == kafka.NoLeaderEpoch || before.Offset < end {
			return epoch, nil
		}
		epoch = before.Epoch
	}
}

// write writes the builder's file under a temporary name and renames it. Only a power failure can
// leave a damaged file under the final name.
func (x *indexer) write(id kafka.TopicPartition, file indexFile) (indexFile, error) {
	f := x.s.folder(id)
	name := path.Join(f.dir, file.name())
	if err := f.fs.MkdirAll(f.dir); err != nil {
		return file, err
	}
	if err := f.fs.Remove(name + vfs.TempSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return file, err
	}
	out, err := f.fs.Create(name + vfs.TempSuffix)
	if err != nil {
		return file, err
	}
	if err = errors.Join(x.builder.Write(out, id, file.epoch), out.Close()); err == nil {
		err = f.fs.Rename(name+vfs.TempSuffix, name)
	}
	if err != nil {
		_ = f.fs.Remove(name + vfs.TempSuffix)
		return file, fmt.Errorf("write search index: %w", err)
	}
	return file, nil
}

// join merges a new file with the preceding file, as long as that one has at most twice as many
// blocks. This keeps the files few, and rewrites each block only a few times.
func (x *indexer) join(ctx context.Context, id kafka.TopicPartition, file indexFile) error {
	f := x.s.folder(id)
	for ctx.Err() == nil {
		files, err := f.files()
		if err != nil {
			return err
		}
		i := slices.Index(files, file)
		if i < 1 || files[i-1].end != file.start || files[i-1].blocks > 2*file.blocks || files[i-1].blocks+file.blocks > x.s.blocksMax {
			return nil
		}
		x.builder.Reset(files[i-1].start)
		d, listed := x.s.newDecoder(id.Topic), true
		keep := func(u SchemaUse, m meaning) {
			if other, ok := d.uses[u]; ok && other != m { // the registry has changed just now
				listed = false
			}
			d.uses[u] = m
		}
		for _, part := range files[i-1 : i+1] {
			r, err := index.Open(f.fs, path.Join(f.dir, part.name()))
			if err == nil {
				listed = listed && r.Schemas != nil
				err = errors.Join(d.verify(ctx, r, keep), x.builder.Append(r), r.Close())
			}
			if errors.Is(err, errRegistry) {
				return err
			}
			if err != nil {
				x.s.indexFailed(id, part, err)
				return nil
			}
		}
		if len(d.uses) > usesMax || !listed && d.state != RegistryUnsupported {
			return nil
		}
		x.builder.Schemas = d.list()
		both, err := x.write(id, indexFile{start: files[i-1].start, end: file.end, epoch: file.epoch, blocks: x.builder.Blocks()})
		if err != nil {
			return err
		}
		if err := f.remove(f.replace(both)...); err != nil {
			return err
		}
		file = both
	}
	return ctx.Err()
}

// pacer keeps the building of indexes to its share of the node's CPU budget.
type pacer struct {
	s       *Service
	job     *pace.Job
	since   time.Time
	written int64
	looked  time.Time
	idle    bool
}

const (
	// idleRate is the number of records per second below which a node counts as idle. Then indexes
	// are built on half of the processors.
	idleRate     = 5000
	idleInterval = 200 * time.Millisecond
	// idleProbe is how long a search watches the write load. If the node is idle, the search uses
	// all processors for the rest of its call.
	idleProbe = 50 * time.Millisecond
)

// staysIdle reports whether producers write little during the next idleProbe; false if ctx ends
// before.
func (s *Service) staysIdle(ctx context.Context) bool {
	before := s.o.Written()
	return clock.Sleep(ctx, s.o.Clock, idleProbe) && float64(s.o.Written()-before) < idleRate*idleProbe.Seconds()
}

// start begins a job, which the caller has to end.
func (p *pacer) start() *pace.Job {
	p.job, p.since = p.s.o.CPU.Begin(p.share()), p.s.o.Clock.Now()
	return p.job
}

func (p *pacer) share() float64 {
	share := float64(p.s.o.Config.Load().SearchIndexPercent) / 100
	if p.idle {
		return max(share, 0.5)
	}
	return share
}

// pause sleeps after a part of the work, in proportion to its duration. It returns false if ctx has
// ended.
func (p *pacer) pause(ctx context.Context) bool {
	now := p.s.o.Clock.Now()
	worked := now.Sub(p.since)
	if worked < time.Millisecond {
		return true
	}
	if passed := now.Sub(p.looked); passed >= idleInterval {
		written := p.s.o.Written()
		p.idle = passed < 2*idleInterval && float64(written-p.written) < idleRate*passed.Seconds() // after a pause, producers may just have begun
		p.written, p.looked = written, now
	}
	p.job.SetShare(p.share())
	alive := p.job.Pause(ctx, worked)
	p.since = p.s.o.Clock.Now()
	return alive
}
