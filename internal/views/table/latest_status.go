package table

import (
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/latest"
)

// staleMin is the least time that a second table is behind the first before that is a problem.
const staleMin = 15 * time.Minute

// LatestStatus is the state of a table of latest rows, as the node that writes it knows it.
type LatestStatus struct {
	Rows  int64 `json:"rows"`
	Files int64 `json:"files"`
	Bytes int64 `json:"bytes"`
	// Building says that the table is being built from all rows of the first one.
	Building bool `json:"building,omitempty"`
	// LagRecords is the number of offsets that the first table is ahead; -1 if unknown.
	LagRecords int64 `json:"lag_records"`
	// Behind is since when the first table has been ahead; zero if it is not.
	Behind time.Time `json:"behind"`
	// Complete is a time at which the topic had no committed record that the table does not
	// reflect; zero if none is known.
	Complete time.Time `json:"complete"`
	// Period is the time that the last round took, with the pause after it.
	Period time.Duration `json:"period"`
	// See latest.State for these three.
	Keyless  int64    `json:"keyless,omitempty"`
	Doubtful int64    `json:"doubtful,omitempty"`
	Split    []uint32 `json:"split,omitempty"`
	Error    string   `json:"error,omitempty"` // of the last attempts at a round
	// Undeleted is the error of the last attempts to delete files.
	Undeleted string `json:"undeleted,omitempty"`
}

// Lag returns how long the table has been behind the first one.
func (s *LatestStatus) Lag(now time.Time) time.Duration {
	if s.Behind.IsZero() {
		return 0
	}
	return now.Sub(s.Behind)
}

// Stale reports whether the table is further behind than its size explains.
func (s *LatestStatus) Stale(now time.Time) bool { return s.Lag(now) > max(staleMin, 3*s.Period) }

// statusLocked returns the status of a coordinator's table, and of the topic's second table.
func (s *Service) statusLocked(c *coordinator) Status {
	status := c.Status()
	if d := s.mu.derivers[c.topic]; d != nil && HasLatest(s.o.Metadata.Image().TopicByID(c.topic)) {
		status.Latest = new(d.status())
	}
	return status
}

func (d *deriver) status() LatestStatus {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := d.mu.status
	s.LagRecords = d.lagLocked()
	return s
}

func (d *deriver) lagLocked() (lag int64) {
	next, err := decodeOffsets(d.mu.goal.offsets)
	if err != nil || d.mu.read == nil || d.mu.goal.version == 0 {
		return -1
	}
	for p, offset := range next {
		lag += max(0, int64(offset-d.mu.read[p]))
	}
	return lag
}

// reset forgets the second table.
func (d *deriver) reset() {
	now := d.s.o.Clock.Now()
	d.followed, d.roundAt = goal{}, now
	d.failures, d.tidyFailures, d.damaged = 0, 0, 0
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.status, d.mu.read = LatestStatus{}, nil
}

// aim sets the version of the first table that the next round has to reach.
func (d *deriver) aim(g goal) {
	now := d.s.o.Clock.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.goal = g
	if d.mu.status.Behind.IsZero() && d.lagLocked() > 0 {
		d.mu.status.Behind = now
	}
}

// show takes the status from a version of the second table.
func (d *deriver) show(t *iceberg.Table) {
	m, state := t.Meta, latest.StateOf(t)
	read, err := decodeOffsets(m.Properties[offsetsProperty])
	if err != nil { // the next round writes the property again
		read = map[int32]kafka.Offset{}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	s := &d.mu.status
	s.Rows, s.Files, s.Bytes = m.Total("total-records"), m.Total("total-data-files"), m.Total("total-files-size")
	s.Keyless, s.Doubtful, s.Split = state.Keyless, state.Doubtful, state.Split
	d.mu.read = read
}

// begin notes that a round has work to do.
func (d *deriver) begin(rebuilds bool) {
	now := d.s.o.Clock.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.status.Building = rebuilds
	if d.mu.status.Behind.IsZero() {
		d.mu.status.Behind = now
	}
}

// reached notes that the second table has all that the first had at a time, which was g or more.
func (d *deriver) reached(g goal, at time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := &d.mu.status
	s.Building, s.Complete, s.Behind = false, g.complete, time.Time{}
	if d.lagLocked() > 0 {
		s.Behind = at
	}
}

func (d *deriver) succeeded(period time.Duration, worked bool) {
	if d.failures >= failuresMin {
		d.log.Info("the table of latest rows continues")
	}
	d.failures = 0
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.status.Error = ""
	if worked {
		d.mu.status.Period = period
	}
}

// failed delays the next round, and reports an error that lasts. To lose a commit to another writer
// is none.
func (d *deriver) failed(err error) {
	if !errors.Is(err, iceberg.ErrLost) && !errors.Is(err, errUnwanted) && d.ctx.Err() == nil {
		d.failures++
		if d.failures == failuresMin {
			d.log.Warn("cannot update the table of latest rows; retrying", "error", err)
		}
	}
	retryAt := d.s.o.Clock.Now().Add(pace.Backoff(time.Second, retryMax, d.failures))
	if retryAt.After(d.roundAt) {
		d.roundAt = retryAt
	}
	if d.failures >= failuresMin {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.mu.status.Error = fmt.Sprint(err)
	}
}

// reportTidy reports that files cannot be deleted, if that lasts.
func (d *deriver) reportTidy(err error) {
	text := ""
	if d.tidyFailures++; err == nil || errors.Is(err, iceberg.ErrLost) {
		d.tidyFailures = 0
	}
	if d.tidyFailures == failuresMin {
		d.log.Warn("cannot delete files of the table of latest rows; retrying", "directory", d.dir, "error", err)
	}
	if d.tidyFailures >= failuresMin {
		text = fmt.Sprint(err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.status.Undeleted = text
}
