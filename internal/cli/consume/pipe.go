package consume

import (
	"cmp"
	"context"
	"io"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/pace"
	"chronik/internal/node/admin"
)

// A write to a pipe succeeds whether or not anything will read it, and head discards what it has
// read beyond its count. So a member of a share group writes one record at a time, and accepts it
// once the pipe is empty again. Meanwhile it renews its locks.
//
// A pause of the group waits until no record is locked, so the member then gives its records back.
// And because waiting for each record would slow down a reader such as wc, one that has read
// thousands of records in a few seconds is not waited for.

const (
	// quickLooks is how often a pipe is checked within microseconds. Go's timers are too coarse for
	// that, and would limit a fast reader to a thousand records a second.
	quickLooks = 20
	quickStep  = 5 * time.Microsecond
	// readerPatience limits the wait for a reader after an interrupt, and with --count, whose
	// caller may read only after the command has ended.
	readerPatience = time.Second
	// readerHung is how long a reader may read nothing before the records that are not printed yet
	// go to other members. It is Kafka's default of max.poll.interval.ms.
	readerHung = 5 * time.Minute
	// confirmInterval is how long a member prints without checking that it still has its locks.
	confirmInterval = 100 * time.Millisecond
	// pauseInterval is the time between two looks for a pause while a member holds records.
	pauseInterval = 2 * time.Second
	// A reader is fast while it reads lapRecords within lapMax.
	lapRecords, lapMax = 10_000, 10 * time.Second
)

// pipeOf returns an output if it is a pipe, and otherwise nil.
func pipeOf(out io.Writer) *os.File {
	if f, ok := out.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode()&os.ModeNamedPipe != 0 {
			return f
		}
	}
	return nil
}

// lap measures the speed of a pipe's reader.
type lap struct {
	began   time.Time
	printed int64 // the records before the lap
	fast    bool  // the last lap was
}

// isFast takes the number of records that the reader has got so far.
func (l *lap) isFast(printed int64) bool {
	if l.began.IsZero() || printed >= l.printed+lapRecords {
		*l = lap{began: time.Now(), printed: printed, fast: time.Since(l.began) < lapMax}
	}
	return l.fast && time.Since(l.began) < lapMax
}

// handover passes the records of one fetch to the reader of the output.
type handover struct {
	*reading
	held      []*kgo.Record // those that are not accepted yet
	renewAt   time.Time
	confirmed time.Time
	unpaused  time.Time // when the group was last known to run
	blind     bool      // the records count as read once they are written
	lost      error     // an acknowledgement has failed, so the held records may be delivered again
}

func (r *reading) newHandover(records []*kgo.Record) *handover {
	h := &handover{reading: r, held: records, confirmed: time.Now(), unpaused: time.Now()}
	h.blind = r.pipe == nil || r.lap.isFast(r.printed)
	h.scheduleRenewal()
	return h
}

func (h *handover) scheduleRenewal() {
	if len(h.held) > 0 {
		h.renewAt = time.Now().Add(time.Until(h.held[0].AcquisitionDeadline()) / 2)
	}
}

// pass prints the next record, and accepts it once it has been read.
func (h *handover) pass(ctx context.Context) error {
	// The pipe may still have the header of a CSV file.
	if err := h.awaitReader(ctx, 0); err != nil || len(h.held) == 0 {
		return err
	}
	if err := h.print(h.out, h.held[0]); err != nil {
		return err
	}
	if err := h.out.Flush(); err != nil {
		return err
	}
	if err := h.awaitReader(ctx, 1); err != nil {
		return err
	}
	h.held[0].Ack(kgo.AckAccept)
	h.held = h.held[1:]
	h.printed++
	if time.Since(h.confirmed) >= confirmInterval {
		h.confirm(ctx)
	}
	return nil
}

// confirm waits for the results of the acknowledgements so far.
func (h *handover) confirm(ctx context.Context) {
	h.lost = cmp.Or(h.lost, h.flags.acks.flush(ctx, h.client, h.timeout))
	h.confirmed = time.Now()
}

// releaseFrom gives back the held records from an index on.
func (h *handover) releaseFrom(first int) {
	if len(h.held) > first { // without records, MarkAcks would mark all
		h.client.MarkAcks(kgo.AckRelease, h.held[first:]...)
		h.held = h.held[:first]
	}
}

// awaitReader waits until the pipe is empty, or waiting has become pointless. written is how many
// of the held records are in the pipe.
func (h *handover) awaitReader(ctx context.Context, written int) error {
	began := time.Now()
	for looks := 0; !h.blind; looks++ {
		var wait time.Duration
		if looks < quickLooks {
			wait = time.Duration(looks) * quickStep
		} else {
			time.Sleep(pace.Backoff(time.Millisecond, 20*time.Millisecond, (looks-quickLooks)/8))
		}
		if empty, err := drained(h.pipe, wait); empty {
			return nil
		} else if err != nil {
			return err
		}
		switch late := time.Since(began) >= readerPatience; {
		case late && ctx.Err() != nil:
			return ctx.Err()
		case late && h.flags.count > 0:
			h.blind = true
		case len(h.held) == 0:
		case time.Since(began) >= readerHung && len(h.held) > 1:
			h.releaseFrom(1)
		case h.isPaused(ctx):
			h.releaseFrom(written) // a record cannot be taken out of the pipe, so it is accepted
			return nil
		case !time.Now().Before(h.renewAt):
			h.renew(ctx)
		}
	}
	return nil
}

// isPaused reports whether the group is paused. After a failure, it asks again later.
func (h *handover) isPaused(ctx context.Context) bool {
	if time.Since(h.unpaused) < pauseInterval {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, pauseInterval)
	defer cancel()
	pauses, _ := admin.Over(h.client).Pauses(ctx)
	h.unpaused = time.Now()
	return pauses[h.flags.group] != nil
}

// renew renews the locks of the held records. If the group does not allow that, they must be
// accepted before the locks expire, or they would be printed again and again.
func (h *handover) renew(ctx context.Context) {
	h.confirm(ctx) // a refused renewal would fail the other acknowledgements in its request
	h.client.MarkAcks(kgo.AckRenew, h.held...)
	if h.flags.acks.flush(ctx, h.client, h.timeout) != nil {
		h.blind = true
		h.confirmed = time.Time{} // the next acceptance shows whether the locks are lost instead
	}
	h.scheduleRenewal()
}
