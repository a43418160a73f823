package table

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/registry"
)

const (
	// fileBytes is the size at which a Parquet data file ends. It bounds the memory of a node.
	fileBytes = 32 << 20
	// fileMaxBytes is an upper bound for the size of any data file.
	fileMaxBytes = 16 * fileBytes
	// readBytes is the size of one read from a log. The writer pauses after each, so that it never
	// keeps a processor for long.
	readBytes = 256 << 10
	// readWorkMax is how much of one read counts against the CPU budget. Any longer time is assumed
	// to be a wait for the bucket.
	readWorkMax = time.Second
	// cpuShare is the share of the node's processors that writing and merging files may take.
	cpuShare = 0.25
)

// build answers a coordinator with a file of as many committed records as fit, from the given
// offsets on.
func (s *Service) build(ctx context.Context, q *request) (*answer, error) {
	id, err := parseTopic(q.Topic)
	if err != nil {
		return nil, err
	}
	// The table may be done with the erasure of records that come next.
	if q.Erasures > 0 && s.o.Metadata.Image().Offset() < q.Erasures {
		if err := s.o.Barrier(ctx); err != nil {
			return nil, err
		}
	}
	a := &answer{Partitions: make([]span, len(q.Partitions))}
	records := false
	for i, p := range q.Partitions {
		a.Partitions[i] = s.offsets(ctx, id, p)
		s.noteEnd(id, p, a.Partitions[i])
		records = records || a.Partitions[i].Error == "" && a.Partitions[i].From < a.Partitions[i].End
	}
	if !records || q.Check {
		return a, nil
	}
	format, err := q.format(s.decoders)
	if err != nil {
		return nil, err
	}
	for poisoned := map[int]bool{}; ; {
		a, missing, err := s.write(ctx, q, id, format, poisoned)
		if errors.Is(err, errPoisoned) {
			continue
		}
		if err != nil || len(missing) == 0 {
			return a, err
		}
		if loaded := s.load(ctx, a, missing); !loaded || a.File != nil || a.Misses != nil {
			return a, nil
		}
	}
}

// errPoisoned means that a partition has caused a panic, which has made the file unusable.
var errPoisoned = errors.New("the file must be written again without a partition")

// loadMax bounds the time for loading a schema. Meanwhile other tables continue.
const loadMax = 30 * time.Second

// load loads the schemas for which partitions had to stop. It reports false if a schema is not
// available.
func (s *Service) load(ctx context.Context, a *answer, missing map[int]*registry.MissingError) bool {
	ctx, cancel := context.WithTimeout(ctx, loadMax)
	defer cancel()
	all := true
	for i, m := range missing {
		if err := s.decoders.Load(ctx, m.ID); err != nil {
			a.Partitions[i].Error = fmt.Sprintf("schema %v of offset %d: %v", m.ID, a.Partitions[i].From, err)
			all = false
		}
	}
	return all
}

// write writes and uploads a file. It also returns the schemas that must be loaded before
// partitions can continue, by the partition's index in the request. It leaves out the partitions
// in poisoned, and adds one before it returns errPoisoned.
func (s *Service) write(ctx context.Context, q *request, id kafka.TopicID, format datafile.Format, poisoned map[int]bool) (*answer, map[int]*registry.MissingError, error) {
	times, err := s.begin(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer times.slot.free()
	a := &answer{Partitions: make([]span, len(q.Partitions)), AtOnce: cap(s.building.files)}
	missing := map[int]*registry.MissingError{}
	format.Final, format.Exact, format.Rewrites = q.Final, q.Exact, q.Rewrites
	format.Codecs, format.ValuesMax = s.o.Codecs, int(max(s.o.Memory, 0)/valueBytes)
	w := datafile.NewWriter(q.Schema.Rewritten(), format)
	stuck := false // a partition's next record needs more columns, so it can add nothing
	for i, p := range q.Partitions {
		if poisoned[i] {
			a.Partitions[i] = s.offsets(ctx, id, p)
			a.Partitions[i].Error = contain.ErrPanic.Error()
			continue
		}
		share := (s.fileBytes() - w.Size()) / (len(q.Partitions) - i)
		rows, m := w.Rows(), (*registry.MissingError)(nil)
		t := times.slice(len(q.Partitions) - i)
		a.Partitions[i], err = contain.Get(func() (span, error) { return s.fill(ctx, w, id, p, share, t) })
		t.end()
		switch {
		case errors.Is(err, contain.ErrPanic):
			poisoned[i] = true
			return nil, nil, errPoisoned
		case errors.As(err, &m):
			missing[i] = m
		case errors.Is(err, datafile.ErrColumns):
			stuck = stuck || w.Rows() == rows
		case err != nil:
			return nil, nil, fmt.Errorf("write a file of table %s: %w", q.Directory, err)
		}
	}
	misses := w.Misses()
	if !stuck {
		// Do not start over for a decoder's new columns: the next file will begin with them.
		misses.Schemas = nil
		if !q.Exact { // otherwise it has only the columns for nanoseconds, which this file needs
			misses.Stated = nil
		}
	}
	if !q.Final && q.Schema.Evolve(misses) != q.Schema {
		a.Misses = misses
		return a, missing, nil
	}
	f, err := w.Close()
	if err != nil {
		return nil, nil, fmt.Errorf("write a file of table %s: %w", q.Directory, err)
	}
	if f.Rows == 0 {
		return a, missing, nil
	}
	a.Whole, a.Unmatched = f.Whole, f.Unmatched
	a.File, err = s.upload(ctx, q.Directory, f)
	return a, missing, err
}

// offsets returns the range of a partition's records that are not in the table yet. It also detects
// records that the topic has lost.
func (s *Service) offsets(ctx context.Context, id kafka.TopicID, p span) span {
	at := kafka.TopicPartition{Topic: id, Partition: p.Partition}
	start, end, epoch, err := s.o.Log.Bounds(at)
	switch {
	case err != nil, p.Epoch == nil, *p.Epoch == epoch, p.From == kafka.NoOffset:
	case *p.Epoch > epoch: // this node is behind; records that it lacks must not count as lost
		err = fmt.Errorf("the table has records of leader epoch %d, but broker %d leads in epoch %d: its metadata "+
			"are old, or a copy of this cluster has written the table; if this lasts, start the table anew",
			*p.Epoch, s.o.NodeID, epoch)
	default:
		var kept kafka.Offset
		if kept, err = s.o.Log.EndOfEpoch(ctx, at, *p.Epoch); err == nil && kept < p.From {
			p.From, p.Lost = kept, true
		}
	}
	if err != nil {
		p.Error = err.Error()
		return p
	}
	p.End, p.Epoch = end, &epoch
	switch {
	case p.Lost:
	case p.From == kafka.NoOffset:
		p.From = start
	case p.From < start:
		p.Skipped = int64(start - p.From)
		p.From = start
	}
	return p
}

// fill writes records of a partition until the file has grown by about share bytes, or the time
// slice is over. If the log cannot be read further, the file keeps the records read so far. The
// same holds if the error says that the next record needs a schema or more columns. After other
// errors the file is unusable.
func (s *Service) fill(ctx context.Context, w *datafile.Writer, id kafka.TopicID, p span, share int, t timeSlice) (span, error) {
	p = s.offsets(ctx, id, p)
	if p.Error != "" || p.Lost {
		return p, nil
	}
	err := s.read(ctx, w, id, &p, share, t)
	if changed := s.confirm(ctx, id, &p); changed != nil {
		return p, changed
	}
	return p, err
}

// confirm checks, after a read, that all records that were read belong to the span's leader epoch
// or an earlier one, and are still in the log.
func (s *Service) confirm(ctx context.Context, id kafka.TopicID, p *span) error {
	at := kafka.TopicPartition{Topic: id, Partition: p.Partition}
	_, _, epoch, err := s.o.Log.Bounds(at)
	if err == nil && epoch != *p.Epoch {
		var end kafka.Offset
		if end, err = s.o.Log.EndOfEpoch(ctx, at, *p.Epoch); err == nil && end < p.From {
			err = fmt.Errorf("the leader epoch rose from %d to %d", *p.Epoch, epoch)
		}
	}
	if err == nil {
		p.DeletesRemovedBelow, err = s.o.Log.DeletesRemovedBelow(at)
	}
	if err != nil {
		return fmt.Errorf("partition %d changed while it was read: %w", p.Partition, err)
	}
	return nil
}

func (s *Service) read(ctx context.Context, w *datafile.Writer, id kafka.TopicID, p *span, share int, t timeSlice) error {
	job := s.o.CPU.Begin(cpuShare)
	defer job.End()
	limit := w.Size() + share
	for first := true; p.From < p.End && w.Size() < limit && (first || !t.over()); first = false {
		began := time.Now()
		var failed error
		soon, cancel := t.limit(ctx, first)
		next, err := s.o.Log.Read(soon, kafka.TopicPartition{Topic: id, Partition: p.Partition}, p.From, min(readBytes, share), func(r *record.Record) error {
			if r.Offset < p.From || r.Offset >= p.End { // the first batch may begin below p.From
				return nil
			}
			if err := s.checkSize(ctx, t.slot, r); err != nil {
				return err
			}
			if failed = w.Add(p.Partition, r); failed == nil {
				p.From = r.Offset + 1
			}
			return failed
		})
		cancel()
		if err := w.Flush(); err != nil {
			failed = err
		}
		if failed = cmp.Or(failed, ctx.Err()); failed != nil {
			return failed
		}
		if late := errors.Is(err, context.Canceled); late && first && t.used() >= stalledRead {
			err = fmt.Errorf("the bucket has not delivered offset %d in time", p.From)
		} else if late { // the download continues, for the next file
			return nil
		}
		if err != nil {
			p.Error = err.Error()
			return nil
		}
		p.From = min(next, p.End)
		job.Pause(ctx, min(time.Since(began), readWorkMax))
	}
	return nil
}

// recordCopies is how many times writing a file may hold a value: in a dictionary, in pages, and
// as both bounds in the statistics of its page and of the file. 28 were measured.
const recordCopies = 32

// valueBytes is how much of a memory limit allows for one value of a record. An element of a list
// may have two bytes in the record, but takes about 150 until it is in the file.
const valueBytes = 256

// checkSize refuses a record that would take the node beyond its memory limit. A compressed batch
// of a few kilobytes can have one. Large records wait until no other file has any.
func (s *Service) checkSize(ctx context.Context, slot *slot, r *record.Record) error {
	size := datafile.SizeOf(r)
	needed := memory.Limit(size) * recordCopies
	switch {
	case s.o.Memory <= 0:
	case needed > s.o.Memory:
		return fmt.Errorf("the record at offset %d has %d MiB; to write it to the table, give the nodes a memory limit of at least %d MiB",
			r.Offset, size>>20, needed>>20+1)
	case needed > s.o.Memory/memory.Limit(largeShare*cap(s.building.files)):
		return slot.enlarge(ctx)
	}
	return nil
}

// upload creates a data file with a new name.
func (s *Service) upload(ctx context.Context, dir string, f *datafile.File) (*iceberg.DataFile, error) {
	key := fmt.Sprintf("%s/data/%s-%s.parquet", dir, s.o.Clock.Now().UTC().Format("20060102T150405"), strings.ToLower(rand.Text()))
	return s.uploadAs(ctx, key, f)
}

func (s *Service) uploadAs(ctx context.Context, key string, f *datafile.File) (*iceberg.DataFile, error) {
	if err := bucket.Write(ctx, s.o.Bucket, key, f.Content); err != nil {
		return nil, err
	}
	d := &iceberg.DataFile{Path: iceberg.Location(s.o.Bucket, key), Format: "PARQUET", Records: f.Rows, Bytes: int64(len(f.Content))}
	for _, c := range f.Columns {
		id := int32(c.ID)
		d.ColumnSizes = append(d.ColumnSizes, iceberg.KeyedLong{ID: id, Value: c.Size})
		d.ValueCounts = append(d.ValueCounts, iceberg.KeyedLong{ID: id, Value: c.Values})
		d.NullCounts = append(d.NullCounts, iceberg.KeyedLong{ID: id, Value: c.Nulls})
		if c.Lower != nil {
			d.LowerBounds = append(d.LowerBounds, iceberg.KeyedBytes{ID: id, Value: c.Lower})
		}
		if c.Upper != nil {
			d.UpperBounds = append(d.UpperBounds, iceberg.KeyedBytes{ID: id, Value: c.Upper})
		}
	}
	return d, nil
}

// fileBytes returns the size at which a file ends under the node's memory limit.
func (s *Service) fileBytes() int {
	return int(max(s.o.Memory.Scale(fileBytes), fileBytes/4))
}

const (
	// readMax is the time after which a data file is closed although it is not full: records may
	// compress well, or come slowly from the bucket.
	readMax = 30 * time.Second
	// readMin is the minimum time that a file gets when several files share readMax.
	readMin = time.Second
	// firstReadsMax is extra time that all partitions share for their first reads. The sum with
	// readMax is small enough for all attempts at a file (schemaRounds) to fit into the
	// coordinator's wait (collectMax).
	firstReadsMax = 30 * time.Second
	// stalledRead is the time after which a first read that delivers nothing is an error. A shorter
	// wait proves nothing: with many partitions, a time slice can be too short even for a healthy
	// bucket.
	stalledRead = 5 * time.Second
)

// budget is the time that is left for the reads of a file.
type budget struct {
	slot  *slot
	clock clock.Clock
	left  time.Duration // shared equally by the partitions that have yet to be read
	spare time.Duration // extra time for whichever reads need it first
}

// begin waits for a slot for building a file, and returns the file's budget.
//
// The budget is divided by the number of files that wait for each slot, because their coordinators
// wait for only collectMax. If 20 tables with a backlog took 30 s each in one slot, the later files
// would time out while they are built, and those tables would never advance. Instead a file gets
// 1.5 s. So does the last one, although no other waits by then: it has spent its coordinator's time
// in the queue.
func (s *Service) begin(ctx context.Context) (*budget, error) {
	position := s.waiting.Add(1)
	defer s.waiting.Add(-1)
	slot, err := s.building.take(ctx)
	if err != nil {
		return nil, err
	}
	n := time.Duration((max(position, s.waiting.Load())-1)/int64(cap(s.building.files)) + 1)
	return &budget{slot: slot, clock: s.o.Clock,
		left: max(readMax/n, readMin), spare: max(firstReadsMax/n, stalledRead)}, nil
}

// timeSlice is one partition's part of the time for reading a data file's records.
type timeSlice struct {
	*budget
	began time.Time
	share time.Duration
}

// slice begins the time slice of the next partition; n partitions are left.
func (b *budget) slice(n int) timeSlice {
	return timeSlice{budget: b, began: b.clock.Now(), share: b.left / time.Duration(n)}
}

func (t timeSlice) used() time.Duration { return max(0, t.clock.Now().Sub(t.began)) }

func (t timeSlice) over() bool { return t.used() >= t.share }

// limit returns a context that ends with the time slice. A first read may also use the spare time.
func (t timeSlice) limit(ctx context.Context, first bool) (context.Context, context.CancelFunc) {
	left := t.share - t.used()
	if first {
		left += t.spare
	}
	ctx, cancel := context.WithCancel(ctx)
	timer := t.clock.AfterFunc(left, cancel)
	return ctx, func() {
		timer.Stop()
		cancel()
	}
}

// end subtracts the time that the slice has used from the budget.
func (t timeSlice) end() {
	used := t.used()
	t.left -= min(used, t.share)
	t.spare = max(0, t.spare-max(0, used-t.share))
}
