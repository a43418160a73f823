package reclaim

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/erased"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// Records that an operator has erased (package erased) do not wait for EraseDelay. The Eraser
// closes the segments that may have them, writes one checkpoint for all, and rewrites them one at a
// time.

// EraseListed makes one attempt to make logs match their lists. Unerased says what is left.
func (e *Eraser) EraseListed(ctx context.Context, lists iter.Seq2[Partition, erased.List]) {
	var due, rolled []Partition
	listOf := map[Partition]erased.List{}
	for p, list := range lists {
		end, err := e.prepareListed(p, list)
		if err != nil || end == 0 {
			e.listedDone(p, err)
			continue
		}
		due, listOf[p] = append(due, p), list
		if needsCheckpoint(p, end) {
			rolled = append(rolled, p)
		}
	}
	if len(rolled) > 0 {
		_ = e.checkpointPastRolls(rolled) // it reports its errors, and the logs refuse a rewrite
	}
	for _, p := range due {
		if ctx.Err() == nil {
			e.listedDone(p, e.rewriteListed(ctx, p, listOf[p]))
		}
	}
}

// needsCheckpoint reports whether a recovery could still replay the WAL into a log below an offset.
func needsCheckpoint(p Partition, end kafka.Offset) bool {
	return !p.Checkpointed().Past(end, p.IfOpen().Generation())
}

var errDamagedLog = errors.New("it is damaged, and is repaired first; see chronik audit")

// makeSound returns an error unless the log has no known damage afterwards.
func makeSound(p Partition, l *log.Log) error {
	if err := p.DropDeletedDamage(l); err != nil {
		return err
	}
	if len(l.Damaged()) > 0 {
		return errDamagedLog
	}
	return nil
}

// locateDamage scrubs a log if a rewrite has met damage without learning its range, as in a segment
// without an index. Only a known range is reported and repaired.
func (e *Eraser) locateDamage(p Partition, err error) {
	corrupt := errors.As(err, new(*log.Corruption)) || errors.Is(err, kafka.ErrCorruptMessage)
	l := p.IfOpen()
	if l == nil || !corrupt && !errors.Is(err, fs.ErrNotExist) || len(p.Damaged()) > 0 {
		return
	}
	if last, ok := e.scrubbed.Load(p.Name()); ok && e.o.Clock.Now().Sub(last.(time.Time)).Abs() < cleanRetry {
		return
	}
	known := len(l.Damaged())
	_ = p.Scrub() // it reports its errors
	if len(l.Damaged()) <= known {
		e.scrubbed.Swap(p.Name(), e.o.Clock.Now())
	}
}

// prepareListed closes the segments that may have listed records, and returns where the last one
// ends; 0 if there is none.
func (e *Eraser) prepareListed(p Partition, list erased.List) (end kafka.Offset, err error) {
	if p.IfOpen() == nil && !list.Overlaps(0, p.LogEnd()) {
		return 0, nil
	}
	l, err := p.Open()
	if err != nil {
		return 0, err
	}
	l.RenewProofs(list)
	if _, end = l.Unerased(list); end == 0 {
		return 0, nil
	}
	if err := makeSound(p, l); err != nil {
		return 0, err
	}
	if l.IsActive(end - 1) {
		err = p.Roll(l)
	}
	return end, err
}

func (e *Eraser) rewriteListed(ctx context.Context, p Partition, list erased.List) error {
	l := p.IfOpen()
	if _, err := l.DropBelowLogStart(); err != nil { // no checkpoint covers a log without records
		return err
	}
	loan := e.space.Loan()
	defer loan(0)
	r, err := l.EraseListed(ctx, list, &log.CleanOptions{
		CleanLimits: e.compactor.cleanLimits(p), IOBytes: e.o.Live.Load().CleanerIOBytes,
		Pace: e.halfPace(ctx, p), Room: e.roomToRewrite, Copied: loan, Found: p.NoteDamage,
	})
	if r.SegmentsAfter > 0 {
		e.host.RecordsRemoved()
		e.o.Logger.Info("erased listed records", "partition", p.Name(), "records", r.RecordsBefore,
			"segments", r.SegmentsAfter, "bytesWritten", r.BytesAfter)
	}
	return err
}

// halfPace returns a log.CleanOptions.Pace that leaves half of the time to producers.
func (e *Eraser) halfPace(ctx context.Context, p Partition) func(bytes int64) error {
	since := e.o.Clock.Now()
	return func(bytes int64) error {
		clock.Sleep(ctx, e.o.Clock, e.o.Clock.Now().Sub(since))
		err := e.compactor.paceWhile(p, bytes, func() bool { return ctx.Err() == nil })
		since = e.o.Clock.Now()
		return err
	}
}

// listedDone remembers what keeps a log from matching its list.
func (e *Eraser) listedDone(p Partition, err error) {
	obstacle, unexpected := e.obstacleOf(p, err)
	if old := p.State().unerased.Swap(&obstacle); unexpected && (old == nil || *old == "") {
		e.o.Logger.Warn("cannot erase listed records; retrying", "partition", p.Name(), "error", err)
	}
}

// obstacleOf handles the error of a rewrite. It returns a text unless a retry is likely to succeed.
func (e *Eraser) obstacleOf(p Partition, err error) (obstacle string, unexpected bool) {
	switch {
	case err == nil, gone(p):
		return "", false
	case errors.Is(err, ErrStopped), errors.Is(err, context.Canceled), errors.Is(err, log.ErrOvertaken):
		return "", false
	case errors.Is(err, log.ErrFailed):
		e.host.Fail(err)
		return "", false
	case errors.Is(err, log.ErrUncommitted), errors.Is(err, errDamagedLog):
		return err.Error(), false
	}
	e.host.FailIfSync(err)
	e.locateDamage(p, err)
	if lacksSpace(err) {
		return "the disk has no room for a copy of the segment; free some space", true
	}
	return err.Error(), true
}

// Unerased says why a log may still have listed records; "" if it is proven to have none.
func (e *Eraser) Unerased(p Partition, list erased.List) string {
	what := "the log is not open yet"
	if l := p.IfOpen(); l != nil {
		segments, _ := l.Unerased(list)
		if segments == 0 {
			return ""
		}
		what = human.Count(segments, "segment") + " to rewrite"
	} else if !list.Overlaps(0, p.LogEnd()) {
		return ""
	}
	if obstacle := p.State().unerased.Load(); obstacle != nil && *obstacle != "" {
		return fmt.Sprintf("%s, but %s", what, *obstacle)
	}
	return what
}

// CompactBelow makes compaction reach an offset as soon as min.compaction.lag.ms and open
// transactions allow, whatever the log's dirty ratio is.
func (s *State) CompactBelow(end kafka.Offset) { s.compactBelow.Store(int64(end)) }

func compactsForErasure(p Partition) bool {
	end, l := kafka.Offset(p.State().compactBelow.Load()), p.IfOpen()
	return end > p.LogStart() && l != nil && l.FirstDirty() < end
}
