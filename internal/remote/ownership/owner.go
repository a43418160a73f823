package ownership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/carryover"
)

// Options configure a Guard.
type Options struct {
	NodeID kafka.BrokerID
	Store  metadata.Store
	Bucket bucket.Bucket
	Config *config.Live
	// Unclean is true if the previous process on this data directory did not shut down cleanly.
	Unclean bool
	Clock   clock.Clock
	Logger  *slog.Logger
}

// Custodian provides the evidence that is in neither backups nor claims. [Custody] implements it.
type Custodian interface {
	// HasUpload reports whether the bucket has a partition's last upload according to t.
	HasUpload(ctx context.Context, directory string, id kafka.TopicPartition, t metadata.Tier) (bool, error)
	// Shared returns an error unless a majority of the metadata quorum's voters are known to use
	// this node's bucket.
	Shared() error
	// Differed is true if the last check before this start found a metadata backup from another
	// history: one written by a copy of this cluster's disks, or by the original. SetDiffered
	// persists it, because later changes of the metadata can hide the evidence.
	Differed() bool
	SetDiffered(bool) error
	// Changed is called when the result of Guard.Proven or Guard.Problem may have changed.
	Changed()
}

// Guard knows whether this cluster owns its directory in the bucket, and renews its claim.
type Guard struct {
	o         Options
	custodian Custodian
	mu        struct {
		sync.Mutex
		directory string // the directory that the following fields describe; empty for none
		learned   int64  // when these fields were read, in milliseconds since 1970
		recheck   int64  // the value of learned for which a check was asked for ahead of its time
		failed    error  // the error of the last attempt
		failing   int64  // when attempts began to fail, in milliseconds since 1970
		last      *Entry // the newest backup; nil if there is none
		confirmed int64  // when Confirm last read the bucket, in milliseconds since 1970
		history   history
		checked   time.Time // when the last complete check began
	}
	checking       clock.Slot    // held during Guard.check, which would overwrite concurrent changes of mu.history
	differed       bool          // see Custodian; guarded by checking
	changed, renew chan struct{} // end Pause, and wake KeepClaimed
	urgent         atomic.Int64  // metadata offset that the next claim on the directory (claim.go) must include soon
	unclaimed      atomic.Bool   // objects were written since the last claim on the directory
	writing        clock.Slot    // held while a claim or a backup is written; guards contested
	contested      int64         // number of the last claim by a copy of this cluster for which contest raised the leader epochs
}

// ErrFenced means that another cluster has taken over the directory in the bucket.
var ErrFenced = errors.New("another cluster was restored from this one and owns its directory in the bucket")

var (
	// ErrOvertaken means that another node of this cluster was first to write a backup.
	ErrOvertaken    = errors.New("it was written by another node")
	errOwnerUnknown = errors.New("it is not known which cluster owns the directory in the bucket")
	// ErrRestoring blocks writes and deletions during a restore. Otherwise the objects that a
	// restored topic shares with a fork could be deleted before the fork is restored.
	ErrRestoring = errors.New("the cluster is being restored from the bucket")
)

const (
	// knownFor is the minimum time for which the result of an ownership check stays valid. A
	// cluster that could not reach the bucket for longer may have lost the directory.
	knownFor = 5 * time.Minute
	// retryPause is the longest pause after a failure.
	retryPause = 5 * time.Second
	// takeOverPause is how long an unfinished restore keeps other clusters out of the directory in
	// the bucket. After that, another cluster may take it over.
	takeOverPause = 5 * time.Minute
)

// ProducerIDRoom is the number of producer IDs that the followed cluster can allocate before this
// cluster has to skip further IDs.
const ProducerIDRoom kafka.ProducerID = 1 << 40

// NewGuard returns a Guard; KeepClaimed starts it.
func NewGuard(o Options, c Custodian) *Guard {
	slot := func() chan struct{} { return make(chan struct{}, 1) }
	return &Guard{o: o, custodian: c, changed: slot(), renew: slot(), differed: c.Differed()}
}

// Exclusively calls write while nothing else on this node writes a claim or a backup.
func (s *Guard) Exclusively(ctx context.Context, write func() error) error {
	if err := s.writing.TakeOrEnd(ctx); err != nil {
		return fmt.Errorf("an earlier operation on the bucket is still in progress: %w", err)
	}
	defer s.writing.Free()
	return write()
}

// Review returns the newest backup, or nil, before a periodic backup. It reuses the result of a
// Confirm that is younger than maxAge. If proceed is false, the node must neither save nor restore.
func (s *Guard) Review(ctx context.Context, c *Chain, maxAge time.Duration) (last *Entry, proceed bool, err error) {
	img := s.o.Store.Image()
	last, owned, err := s.newest(ctx, c, maxAge)
	switch {
	case err != nil:
		return nil, false, err
	case owned != nil && slices.Contains(last.Owners, img.ClusterID()):
		return nil, false, fmt.Errorf("%w. %s", owned, replacedAdvice)
	case owned != nil, last != nil && last.Restoring != 0, img.Follows() != "":
		return last, true, nil
	}
	err = s.Fenced()
	if errors.Is(err, ErrNotCompared) { // Custody calls Wake once the nodes have compared their buckets
		return nil, false, nil
	}
	return last, err == nil, err
}

// Defend is like Confirm followed by Fenced, but takes the directory back at once if a copy of this
// cluster has claimed it: a stopping node gets no other chance. Call it within Exclusively.
func (s *Guard) Defend(ctx context.Context, c *Chain) error {
	err := s.Confirm(ctx)
	if errors.Is(err, errContested) {
		err = s.contest(ctx, c)
	}
	return cmp.Or(err, s.Fenced())
}

// Fenced returns an error if this cluster must neither write to its directory in the bucket nor
// delete objects there.
func (s *Guard) Fenced() error {
	directory, unshared := s.o.Store.Image().BucketDirectory(), s.custodian.Shared()
	s.mu.Lock()
	defer s.mu.Unlock()
	age := time.Duration(s.o.Clock.Now().UnixMilli()-s.mu.learned) * time.Millisecond
	stale := age.Abs() > max(knownFor, 2*s.o.Config.Load().BackupInterval) // negative if the clock was set back
	if stale && s.mu.failed == nil && s.mu.recheck != s.mu.learned {       // the clock has stepped
		s.mu.recheck = s.mu.learned
		s.Wake()
	}
	if s.mu.directory != directory || s.mu.history.directory != directory || stale {
		if s.mu.failed != nil {
			return fmt.Errorf("%w: %w", errOwnerUnknown, s.mu.failed)
		}
		return errOwnerUnknown
	}
	if err := s.lostLocked(); err != nil {
		return err
	}
	if s.restoringLocked() {
		return ErrRestoring
	}
	return cmp.Or(s.mu.history.err, unshared)
}

// restoringLocked reports whether the cluster that owns the bucket directory is being restored.
func (s *Guard) restoringLocked() bool { return s.mu.last != nil && s.mu.last.Restoring != 0 }

// ownedLocked returns ErrFenced if another cluster owns the directory.
func (s *Guard) ownedLocked() error {
	if last := s.mu.last; last != nil && last.Owner() != s.o.Store.Image().ClusterID() {
		return fmt.Errorf("%w: cluster %s", ErrFenced, last.Owner())
	}
	return nil
}

// lostLocked is like ownedLocked, but returns ErrFenced only if this cluster once owned the
// directory. A cluster that has yet to take it over gets ErrRestoring, and keeps accepting records.
func (s *Guard) lostLocked() error {
	err := s.ownedLocked()
	if err != nil && !slices.Contains(s.mu.last.Owners, s.o.Store.Image().ClusterID()) {
		return ErrRestoring
	}
	if err != nil {
		return fmt.Errorf("%w. %s", err, replacedAdvice)
	}
	return nil
}

// Saved returns the offset of the metadata in this cluster's newest backup, as far as this node
// knows; 0 if there is none.
func (s *Guard) Saved() metadata.Offset {
	h := s.history()
	return h.saved()
}

// Failure returns the error of the last attempt to save or restore, and since when attempts have
// failed. Losing a race with another node of the cluster is not a failure.
func (s *Guard) Failure() (since time.Time, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.failed == nil || errors.Is(s.mu.failed, ErrOvertaken) {
		return since, nil
	}
	return time.UnixMilli(s.mu.failing), s.mu.failed
}

// Note records the result of a step. It logs each new error once, and logs when the errors end.
func (s *Guard) Note(ctx context.Context, err error) {
	s.mu.Lock()
	before := s.mu.failed
	s.mu.failed = err
	if before == nil {
		s.mu.failing = s.o.Clock.Now().UnixMilli()
	}
	s.mu.Unlock()
	switch {
	case ctx.Err() != nil, needsOperator(err): // announce logs the errors that need an operator
	case errors.Is(cmp.Or(err, before), ErrOvertaken): // another node has done the work
	case err != nil && before != nil && before.Error() == err.Error():
	case err != nil && errors.Is(s.Problem(), ErrFenced):
		s.o.Logger.Error("this cluster is fenced from the bucket", "error", err)
	case err != nil:
		s.o.Logger.Warn("backup or restore failed; trying again", "error", err)
	case before != nil:
		s.o.Logger.Info("backups work again")
	}
}

// Learn notes the newest backup in a directory. It returns ErrFenced if another cluster owns the
// directory.
func (s *Guard) Learn(directory string, last *Entry) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.learnLocked(directory, last)
	return s.ownedLocked()
}

func (s *Guard) learnLocked(directory string, last *Entry) {
	s.mu.directory, s.mu.learned = directory, s.o.Clock.Now().UnixMilli()
	s.mu.last = last
}

// Reserved says why an unfinished restore keeps other clusters out of the directory whose newest
// backup is e; "" if none does.
func (e *Entry) Reserved(now time.Time) string {
	left := time.UnixMilli(e.Written).Add(takeOverPause).Sub(now)
	if e.Restoring == 0 || left <= 0 {
		return ""
	}
	return fmt.Sprintf("cluster %s is being restored from this directory; if that has failed, try again in %v",
		e.Owner(), (left + time.Second).Truncate(time.Second))
}

// TakeOver makes this cluster the owner of the bucket directory by writing a backup with the entry
// next. If another new cluster was faster, this cluster switches back to its own directory, so that
// a retry does not take the directory from the winner.
func (s *Guard) TakeOver(ctx context.Context, c *Chain, last *Entry, next Entry) error {
	var err error
	if why := last.Reserved(time.UnixMilli(next.Written)); why != "" {
		err = fmt.Errorf("%w: %s", ErrFenced, why)
	} else {
		err = s.Add(ctx, c, next)
	}
	if !errors.Is(err, ErrFenced) {
		return err
	}
	s.o.Logger.Warn("this cluster cannot be restored", "directory", c.Directory, "error", err)
	back := metadata.SetConfig{Resource: metadata.Resource{Type: metadata.BrokerResource}, Values: map[string]*string{metadata.BucketDirectoryKey: nil},
		Reason: "another cluster owns the directory"}
	if e := s.o.Store.SetConfig(ctx, back, false); e != nil {
		return fmt.Errorf("%w; reset %s: %w", err, metadata.BucketDirectoryKey, e)
	}
	return err
}

// Add writes the next backup. It fails if another cluster has written a backup with that number.
func (s *Guard) Add(ctx context.Context, c *Chain, e Entry) error {
	e.Retention = RetentionOf(s.o.Config.Load())
	e.Settings = carryover.Of(s.o.Config.Load())
	img := s.o.Store.Image()
	if h := s.history(); h.claim != nil && h.claimed == img.Offset() {
		e.Claim = h.claim.ID
	}
	written, err := c.Add(ctx, e, img)
	if err != nil {
		return err
	}
	if err := s.added(ctx, c, written, written.Written == e.Written && written.Offset == img.Offset()); err != nil {
		return err
	}
	if written.Written != e.Written { // another node of this cluster was faster
		return fmt.Errorf("backup %d: %w", e.Number, ErrOvertaken)
	}
	if written.Number%pruneEvery != 0 {
		return nil
	}
	return c.Prune(ctx, written.Number, cmp.Or(written.Restoring, written.Number))
}
