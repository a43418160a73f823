package coordtest

import (
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// Driver runs the operations of one machine in the calling goroutine, with its own clock and
// timers.
type Driver struct {
	Now    time.Time
	Timers *coordinator.Timers
	Log    []coordinator.Record // written by all operations
}

// NewDriver returns a driver whose clock is 1,000 seconds after 1970.
func NewDriver() Driver {
	return Driver{Now: time.UnixMilli(1_000_000).UTC(), Timers: coordinator.NewTimers()}
}

// Do runs an operation, appends its records to Log and delivers its answers.
func (d *Driver) Do(op func(*coordinator.Tx)) {
	tx := coordinator.NewTx(d.Now, d.Timers)
	tx.First = kafka.Offset(len(d.Log))
	op(tx)
	d.Log = append(d.Log, tx.Take()...)
}

// Advance moves the clock. It passes each timer to do, usually Do, at its deadline.
func (d *Driver) Advance(by time.Duration, do func(op func(*coordinator.Tx))) {
	end := d.Now.Add(by)
	for next, ok := d.Timers.Next(); ok && !next.After(end); next, ok = d.Timers.Next() {
		d.Now = next
		do(d.Timers.Due(next))
	}
	d.Now = end
}

// Replay replays a log that starts at offset 0.
func Replay(m coordinator.Machine, log []coordinator.Record) error {
	for i, rec := range log {
		if err := m.Replay(coordinator.Replayed{Record: rec, Offset: kafka.Offset(i), ProducerID: kafka.NoProducerID}); err != nil {
			return fmt.Errorf("record %d: %w", i, err)
		}
	}
	return nil
}
