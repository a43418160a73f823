package search

import (
	"context"
	"errors"
	"path"
	"slices"
	"sync/atomic"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/views/search/index"
	"chronik/internal/views/search/query"
)

// A range is searched in parts of partMin to partMax bytes. Smaller parts would read more batches
// twice, at their ends. Larger parts would waste work, because a part is read to its end even if
// there are enough matches.
const (
	partMin = 2 << 20
	partMax = 8 << 20
)

// scan searches a partition from one end to the other, part by part.
type scan struct {
	s      *Service
	log    Log
	q      *query.Query
	ask    *Request
	part   Part // From and To are the range that is left to search
	answer *PartAnswer
	size   *atomic.Int64   // the size of the answers for all partitions, in bytes
	soon   context.Context // ends at the request's time limit
	late   context.Context // ends lookUpExtra after soon
	files  []indexFile     // index files that can be used
	epochs map[kafka.LeaderEpoch]kafka.Offset
	window kafka.Offset // how many offsets to search in one step
	bytes  float64      // the average bytes per offset in the last step
	begun  bool
	err    error // the error with which the scan has stopped

	decoder *decoder // set when the range is known

	tally *tallying      // nil unless the request has a Tally
	picks []kafka.Offset // of Request.Picks
	shown []byte         // memory for hasKey

	selecting *selecting   // nil unless the request has a Selection
	stable    kafka.Offset // the last stable offset when the scan began

	binaryKeys  [][]byte       // the binary forms of Request.Key
	undecodable []kafka.Offset // the undecodable records of the current read

	readers chan *reader
	r       *reader // nil while the scan waits

	local kafka.Offset // the records before this offset are only in the bucket
	// wide is set while the range begins too early, because the bucket has yet to say where the
	// records since Request.Since begin.
	wide      bool
	first     kafka.Offset // while wide is set, where those records begin on the disk
	patient   bool         // the scan may wait for the bucket
	waited    bool         // the scan waited for the bucket until the request's time limit
	delivered bool         // the scan has advanced with records from the bucket
	deep      bool         // the scan has read a range in the bucket, on its way from the log's end
}

const (
	windowFirst = 2000 // small, because most searches for frequent words find enough matches in so many offsets
	windowMin   = 256  // a failed read is retried with fewer offsets down to this many, which are then reported as missing
)

// run searches until it has enough records or bytes, all is searched, or ctx ends.
func (c *scan) run(ctx context.Context) error {
	files, err := c.s.folder(c.part.id()).files()
	if err != nil {
		c.s.o.Logger.Warn("cannot read the search index", "partition", c.part.id(), "error", err)
	}
	if c.ask.Own { // the index may lack what only this replica still has
		files = nil
	}
	c.files, c.decoder = files, c.s.newDecoder(c.part.id().Topic)
	c.decoder.chosen = c.ask.Decoders
	c.decoder.done = ctx.Done()
	for c.part.From < c.part.To && !c.enough() {
		if err := c.step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// step searches the next piece of the remaining range, at its start or its end according to
// Request.Oldest.
func (c *scan) step(ctx context.Context) error {
	low, edge := c.part.From, c.part.To-1
	switch {
	case c.picks != nil:
		return c.pick(ctx)
	case c.wide && (c.ask.Oldest || c.part.To <= c.first):
		return c.narrowInBucket()
	case c.wide:
		low = max(low, c.first)
	case c.ask.Oldest:
		edge = c.part.From
	}
	file, found, from, to := around(c.files, edge, low, c.part.To)
	if !found {
		return c.next(ctx, from, to)
	}
	valid, err := c.valid(ctx, file)
	if valid {
		return c.indexed(ctx, file, from, to)
	}
	if err == nil {
		c.ignore(file)
	}
	return err
}

func (c *scan) enough() bool {
	if c.answer.Waits {
		return true
	}
	return len(c.answer.Records) >= c.ask.Limit || c.size.Load() >= int64(c.ask.Bytes) || c.soon.Err() != nil
}

// ignore makes the scan search the range of an index file without using the file.
func (c *scan) ignore(file indexFile) {
	c.files = slices.DeleteFunc(slices.Clone(c.files), func(f indexFile) bool { return f == file })
}

// valid reports whether the log still has the records from which an index file was built. An
// unclean election may have replaced them.
func (c *scan) valid(ctx context.Context, f indexFile) (bool, error) {
	if _, known := c.epochs[f.epoch]; !known {
		c.epochs[f.epoch] = kafka.NoOffset // after an error, the records are read without the index
		ask := func(ctx context.Context) error {
			e, err := c.log.EndOffsetForEpoch(ctx, f.epoch, kafka.NoLeaderEpoch)
			if err == nil && e.Epoch == f.epoch {
				c.epochs[f.epoch] = e.Offset
			}
			return err
		}
		if ask(atOnce(ctx)) != nil && f.end <= c.local && errors.Is(c.await(ask), errBucket) {
			delete(c.epochs, f.epoch)
			return false, errBucket
		}
	}
	return f.end <= c.epochs[f.epoch], nil
}

// next searches the next part of a range.
func (c *scan) next(ctx context.Context, from, to kafka.Offset) error {
	if c.ask.Oldest {
		to = min(to, from+c.window)
	} else {
		from = max(from, to-c.window)
		if from < c.local && c.local < to { // split the range, so that records on the disk do not wait for the bucket
			from = c.local
		}
	}
	window := c.window
	read := c.read
	if c.tally != nil {
		read = c.count
	}
	if c.selecting != nil {
		read = c.locate
	}
	bytes, err := read(ctx, from, to)
	switch {
	case err != nil:
	case c.window < window: // read has reduced the window
	case bytes < partMin && to-from == window:
		c.window *= 4
	case bytes > partMax:
		c.window = max(c.window/2, 1)
	}
	return err
}

// indexed searches a range that has an index: it reads only the blocks that may have matching
// records.
func (c *scan) indexed(ctx context.Context, file indexFile, from, to kafka.Offset) error {
	ranges, err := c.matching(file, from, to)
	if errors.Is(err, errRegistry) {
		return err
	}
	if err != nil {
		c.ignore(file)
		if !errors.Is(err, errAborted) {
			c.s.indexFailed(c.part.id(), file, err)
		}
		return nil
	}
	for _, r := range ranges {
		if r.undecodable > 0 && c.part.From <= r.from && r.to <= c.part.To {
			c.answer.Undecodable += r.undecodable
			c.advance(r.from, r.to, false)
			continue
		}
		for {
			from, to := max(r.from, c.part.From), min(r.to, c.part.To)
			if from >= to {
				break
			}
			if err := c.next(ctx, from, to); err != nil {
				return err
			}
			if c.enough() {
				return nil
			}
		}
	}
	c.advance(from, to, false)
	return nil
}

// offsets is a range of offsets.
type offsets struct {
	from, to kafka.Offset
	// undecodable is above 0 for a range that need not be read: it has no match, and so many
	// undecodable records.
	undecodable int64
}

// matching returns the parts of [from, to) that may have matching or undecodable records, in the
// order of the search.
func (c *scan) matching(file indexFile, from, to kafka.Offset) ([]offsets, error) {
	r, err := index.Open(c.s.o.FS, path.Join(c.s.folder(c.part.id()).dir, file.name()))
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }()
	if r.Partition != c.part.id() || r.Start != file.start || r.End != file.end || r.Epoch != file.epoch {
		return nil, index.ErrDamaged
	}
	if c.selecting != nil && c.mayLackAborted(r) {
		return nil, errAborted
	}
	unsure, err := c.decoder.unsure(c.soon, r)
	if err != nil {
		return nil, err
	}
	found, err := r.Matching(index.Or(c.q.Expression(c.part.Partition), unsure))
	if err != nil {
		return nil, err
	}
	undecodable, err := r.Undecodable(c.q.Documents())
	if err != nil {
		return nil, err
	}
	var ranges []offsets
	start := r.Start
	for i, b := range r.Blocks {
		next := offsets{from: max(from, start), to: min(to, b.End)}
		whole := from <= start && b.End <= to && b.MinTimestamp >= c.ask.Since && b.MaxTimestamp < c.ask.Until
		start = b.End
		mayMatch := found[i/8]>>(i%8)&1 == 1
		switch {
		case next.from >= next.to || b.MaxTimestamp < c.ask.Since || b.MinTimestamp >= c.ask.Until:
			continue
		case !mayMatch && (undecodable[i] == 0 || c.ask.Key != nil): // the search for a key reports none
			continue
		case !mayMatch && whole: // otherwise only reading tells which of the records count
			next.undecodable = int64(undecodable[i])
		}
		n := len(ranges)
		if n > 0 && ranges[n-1].to == next.from && ranges[n-1].undecodable+next.undecodable == 0 {
			ranges[n-1].to = next.to // so that a batch that spans two blocks is read once
		} else {
			ranges = append(ranges, next)
		}
	}
	if !c.ask.Oldest {
		slices.Reverse(ranges)
	}
	return ranges, nil
}

// read compares the records in [from, to) with the query, and removes the range from the remaining
// range. Matches that do not fit into the answer stay in the remaining range. The range must adjoin
// the part that was searched before, apart from blocks that the index excludes.
func (c *scan) read(ctx context.Context, from, to kafka.Offset) (bytes int, err error) {
	found := matches{ask: c.ask, room: c.ask.Limit - len(c.answer.Records), wholeMax: c.s.wholeMax()}
	large := false
	c.undecodable = c.undecodable[:0]
	var invalid error
	err = c.batches(ctx, from, to, func(b record.Batch, data []byte) bool {
		// the records are larger than earlier ones: try again with fewer
		if bytes += len(b); bytes > 2*partMax && b.BaseOffset() > from {
			c.window, large = max((b.BaseOffset()-from)/4, 1), true
			return false
		}
		var refused error
		invalid = c.compare(b, data, from, to, func(v, _ *record.View) {
			if refused == nil {
				refused = found.add(v, c.decoder.printed())
			}
		})
		invalid = errors.Join(invalid, refused)
		return invalid == nil && (!c.ask.Oldest || !found.more)
	})
	if errors.Is(err, errBucket) {
		return bytes, err
	}
	if errors.Is(invalid, errRegistry) {
		return bytes, invalid
	}
	c.bytes = float64(bytes) / float64(to-from)
	if large {
		return bytes, nil
	}
	c.answer.Read += int64(to - from)
	if err = errors.Join(err, invalid); err != nil {
		if noted, err := c.unreadable(from, to, err); !noted {
			return bytes, err
		}
		found.records, found.more, c.undecodable = nil, false, nil
	}
	if !c.ask.Oldest {
		found.keepLast()
		slices.Reverse(found.records)
	}
	more := found.more
	for _, r := range found.records {
		c.answer.Records = append(c.answer.Records, r)
		if c.size.Add(int64(r.size())) >= int64(c.ask.Bytes) {
			more = true
			break
		}
	}
	c.advance(from, to, more)
	c.countUndecodable()
	return bytes, nil
}

// batches is like reader.read, but waits for the bucket. After a wait, the scan may have another
// reader.
func (c *scan) batches(ctx context.Context, from, to kafka.Offset, visit func(record.Batch, []byte) bool) error {
	if from < c.local && !c.patient { // otherwise downloads would start for all partitions at once
		return errBucket
	}
	var backward replica.Backward
	if !c.ask.Oldest && c.picks == nil {
		backward = replica.Backward{Floor: from, From: from, To: to}
		if c.deep { // most searches end in their first range, and need no more from the bucket
			backward.Floor = c.part.From
		}
		c.deep = from < c.local
	}
	wake := make(chan struct{}, 1)
	for again := false; ; again = true {
		c.r.backward = backward
		c.r.all, c.r.stable = c.selecting != nil, c.stable
		c.r.scan.Query, c.r.scan.Partition, c.r.since = c.q, c.part.Partition, c.ask.Since
		c.r.scan.Undecodable = c.noteUndecodable
		next, err := c.r.read(ctx, c.log, from, to, int(c.bytes*float64(to-from)), wake, visit)
		if !errors.Is(err, errBucket) {
			return err
		}
		c.delivered = c.delivered || again && next > from
		if err := c.await(func(ctx context.Context) error { return awaitRecords(ctx, c.s.o.Clock, wake) }); err != nil {
			return err
		}
		from = next
	}
}

// advance removes [from, to) from the remaining range. If more is true, the answer has only some of
// the range's matching records.
func (c *scan) advance(from, to kafka.Offset, more bool) {
	if n := len(c.answer.Records); more && n > 0 {
		if last := c.answer.Records[n-1].Offset; c.ask.Oldest {
			to = last + 1
		} else {
			from = last
		}
	}
	if c.ask.Oldest {
		c.part.From = max(c.part.From, to)
	} else {
		c.part.To = min(c.part.To, from)
	}
}

// unreadable decides how a search continues after a read error. If noted is true, the range has
// been reported as missing, and the search skips it. Otherwise the search tries again, unless an
// error is returned.
func (c *scan) unreadable(from, to kafka.Offset, err error) (noted bool, _ error) {
	if c.soon.Err() != nil {
		return false, c.soon.Err()
	}
	s, lost := c.log.Snapshot(kafka.NoLeaderEpoch)
	switch {
	case lost != nil: // another node leads the partition
		return false, lost
	case from < s.LogStart: // the records have expired meanwhile
		c.part.From = min(max(c.part.From, s.LogStart), c.part.To)
		return false, nil
	case errors.Is(err, kafka.ErrOffsetNotAvailable): // temporary, until this node knows that the range is in the bucket
		return false, err
	case to-from > windowMin && c.window > windowMin:
		c.window = max((to-from)/4, windowMin)
		return false, nil
	}
	c.answer.Missing = append(c.answer.Missing, Missing{Partition: c.part.Partition, From: from, To: to, Reason: err.Error()})
	return true, nil
}
