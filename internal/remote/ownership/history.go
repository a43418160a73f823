package ownership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
)

var (
	// ErrSuperseded means that a copy of this cluster's disks, or the original cluster, has written
	// to the directory in the bucket since the copy was made.
	ErrSuperseded = errors.New("the bucket has a newer history of this cluster: " +
		"these nodes run on a copy or on data that were rolled back, or a copy of them has used the bucket")
	// ErrIncomplete means that the bucket lacks objects that this cluster has written.
	ErrIncomplete = errors.New("the bucket is not the one that this cluster has used, or an incomplete copy of it")

	errContested    = errors.New("a copy of this cluster has started with the same bucket; the controller takes the directory back")
	errClaimDamaged = errors.New("the newest claim on the bucket is damaged")
)

const (
	supersededAdvice = "This cluster neither writes nor deletes there, and refuses records for tiered topics. " +
		"To continue the newer history, use its nodes, or run `chronik restore` on empty ones. " +
		"To keep this one instead, as after a trial with a copy, stop the nodes of the other and run `chronik tier claim`. " +
		"To keep both, set bucket to a copy of the bucket and run `chronik tier claim`"
	replacedAdvice = "This cluster neither writes nor deletes there: connect its clients to that one. " +
		"To give that one up with the records that only it has, stop its nodes and run `chronik tier claim` here"
	incompleteAdvice = "This cluster neither writes nor deletes there. Correct the key bucket, or complete the copy. " +
		"If the objects are lost, run `chronik tier claim`"
)

// history is the result of comparing the directory's newest claim (claim.go) and metadata backup
// with this cluster's metadata. It shows whether they were written by this history of the cluster,
// or by a copy with the same cluster ID.
type history struct {
	directory string
	err       error     // why this cluster must not use the directory
	listed    time.Time // when the backups and claims were last listed; see unchanged.go

	claim    *claim          // the newest claim; nil if there is none
	claimed  metadata.Offset // offset of the claim's record; 0 if from another history
	backup   *Entry          // the newest backup; nil if there is none
	foreign  string          // why backup is from another history; empty if it is not
	certain  bool            // backup is known to be from this history, whatever earlier checks found
	complete bool            // the bucket was seen to have the last uploads
	emptied  bool            // the bucket had backups, and has none any more

	// owned is set once this process has seen a claim of its own history made after its start, and
	// ownedAt is the time at which it did. settled is set once such a claim was final; see
	// Guard.settles.
	owned   bool
	ownedAt time.Time
	settled bool
}

// saved returns the offset of the metadata in the newest backup; 0 unless that backup is of this
// history, as opposed to a copy of the cluster's disks.
func (h *history) saved() metadata.Offset {
	if h.backup == nil || h.foreign != "" || h.err != nil {
		return 0
	}
	return h.backup.Offset
}

func (s *Guard) history() history {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.history
}

// check reads the newest metadata backup and claim on the directory from the bucket, and returns
// the backup. It reuses the result of a check that began less than maxAge ago. Fenced then reports
// the conclusion.
func (s *Guard) check(ctx context.Context, c *Chain, maxAge time.Duration) (*Entry, error) {
	since := s.o.Clock.Now().Add(-maxAge)
	if err := s.checking.TakeOrEnd(ctx); err != nil {
		return nil, err
	}
	defer s.checking.Free()
	began := s.o.Clock.Now()
	s.mu.Lock()
	h, checked := s.mu.history, s.mu.checked
	s.mu.Unlock()
	if h.directory != c.Directory {
		h = history{directory: c.Directory}
	} else if checked.After(since) && !checked.After(began) {
		return s.Known(c.Directory), nil
	}
	unchanged, err := s.unchanged(ctx, c, &h, checked)
	last := h.backup
	if err == nil && !unchanged {
		h.listed = began
		last, err = c.Newest(ctx, s.Known(c.Directory))
	}
	if err != nil {
		return nil, err
	}
	if err := last.doubt(s.o.Store.Image().ClusterID()); err != nil {
		return nil, err
	}
	before := h.err
	if last != nil && (last.Owner() != s.o.Store.Image().ClusterID() || last.Restoring != 0) {
		h = history{directory: c.Directory}
	} else if err := s.judge(ctx, c, &h, last, unchanged); err != nil {
		return nil, err
	}
	s.mu.Lock()
	s.mu.history, s.mu.checked = h, began
	s.learnLocked(c.Directory, last)
	s.mu.Unlock()
	s.announce(before, &h)
	return last, nil
}

// added records the outcome of writing a backup. written is the backup now stored under that
// number, and own is true if this node wrote it. added returns ErrFenced if another cluster owns
// the directory.
func (s *Guard) added(ctx context.Context, c *Chain, written *Entry, own bool) error {
	if err := s.checking.TakeOrEnd(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	s.learnLocked(c.Directory, written)
	h, lost := &s.mu.history, s.ownedLocked()
	h.listed = time.Time{} // the number may have been free because it was pruned
	if own && lost == nil && written.Restoring == 0 {
		h.backup, h.foreign, h.certain = written, "", true
	}
	judged := own && h.err == nil
	s.mu.Unlock()
	s.checking.Free()
	if judged || lost != nil {
		return lost
	}
	_, err := s.check(ctx, c, 0)
	return err
}

// announce passes on the result of a check of the bucket: it wakes KeepClaimed if necessary, logs a
// new error that needs an operator, and calls Custodian.Changed.
func (s *Guard) announce(before error, h *history) {
	if errors.Is(h.err, errContested) || h.owned && !h.settled {
		chans.Signal(s.renew)
	}
	if needsOperator(h.err) && !needsOperator(before) {
		s.o.Logger.Error("this cluster is fenced from the bucket", "error", h.err)
	}
	s.custodian.Changed()
}

func needsOperator(err error) bool {
	return errors.Is(err, ErrSuperseded) || errors.Is(err, ErrIncomplete) || errors.Is(err, errClaimDamaged)
}

// judge updates h from the bucket's newest claim and backup. last is the newest backup, which must
// have this cluster's ID, or nil. If unchanged is set, h has the newest claim already.
func (s *Guard) judge(ctx context.Context, c *Chain, h *history, last *Entry, unchanged bool) (err error) {
	newest := h.claim
	if !unchanged {
		if newest, err = c.claims(s.o.Store.Image().ClusterID()).newest(ctx, h.claim); err != nil {
			return err
		}
	}
	if h.claim != nil && (newest == nil || newest.Number < h.claim.Number) || h.backup != nil && (last == nil || last.Number < h.backup.Number) {
		h.complete = false // objects are gone: a mount has vanished, or the bucket was rolled back
	}
	h.emptied = last == nil && (h.emptied || h.backup != nil)
	if err := s.judgeClaim(ctx, h, newest.seenBy(s.o.Store.Image().Lineage())); err != nil {
		return err
	}
	if h.err != nil {
		h.backup = nil
		return nil
	}
	if err := s.judgeBackup(ctx, c, h, last); err != nil || h.err != nil || h.complete {
		return err
	}
	missing, err := s.missing(ctx, c, h)
	if h.complete = err == nil && missing == ""; err == nil && missing != "" {
		h.err = fmt.Errorf("%w: %s %s. %s", ErrIncomplete, s.o.Bucket.Name(), missing, incompleteAdvice)
	}
	return err
}

func (s *Guard) judgeClaim(ctx context.Context, h *history, newest *claim) error {
	h.claim, h.claimed, h.err = newest, 0, nil
	if newest == nil {
		return nil
	}
	where := fmt.Sprintf("claim %d in %s/%s", newest.Number, s.o.Bucket.Name(), h.directory)
	if newest.damaged != nil {
		h.err = fmt.Errorf("%w: %s: %w. If no copy of this cluster uses the bucket, run `chronik tier claim`", errClaimDamaged, where, newest.damaged)
		return nil
	}
	if err := s.awaitRecord(ctx, newest.ID); err != nil {
		return err
	}
	img := s.o.Store.Image()
	record, ours := recordOf(img, newest.ID)
	switch {
	case ours:
		h.claimed = record.Offset
		if self := img.Broker(s.o.NodeID); self != nil && record.Offset > metadata.Offset(self.Epoch) {
			if !h.owned {
				h.owned, h.ownedAt = true, s.o.Clock.Now()
			}
			h.settled = h.settled || newest.Settled
		}
	case len(img.Claims()) > 0 && !slices.ContainsFunc(img.Claims(), func(c metadata.Claim) bool { return c.Number <= newest.Number }):
		h.err = fmt.Errorf("%w: it ends with %s, and the cluster has made later ones. %s", ErrIncomplete, where, incompleteAdvice)
	case h.owned && !newest.Settled:
		h.err = errContested
	default:
		h.err = fmt.Errorf("%w: node %d of that history wrote %s at %s. %s", ErrSuperseded, newest.Node, where, timeOf(newest.Written), supersededAdvice)
	}
	return nil
}

// awaitRecord returns once this node's image has the record of the claim on the bucket with this
// ID, or is known to be up to date.
func (s *Guard) awaitRecord(ctx context.Context, id string) error {
	if _, ok := recordOf(s.o.Store.Image(), id); ok {
		return nil
	}
	return s.catchUp(ctx)
}

// catchUpMax is how long this node tries to catch up with the metadata before it concludes that a
// claim or backup in the bucket is from a copy of the cluster.
const catchUpMax = 5 * time.Second

func (s *Guard) catchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpMax)
	defer cancel()
	if err := s.o.Store.Barrier(ctx); err != nil {
		return fmt.Errorf("compare the bucket with the metadata: %w", err)
	}
	return nil
}

// judgeBackup decides whether the newest backup is from this history of the cluster, rather than
// from a copy of its disks or the original. It is called only if the newest claim is from this
// history, or if there is no claim.
func (s *Guard) judgeBackup(ctx context.Context, c *Chain, h *history, last *Entry) (err error) {
	if last == nil {
		h.backup, h.foreign = nil, ""
		return nil
	}
	if h.backup == nil || h.backup.Number != last.Number || h.backup.Sum != last.Sum {
		if h.foreign, h.certain, err = s.foreign(ctx, c, last); err != nil {
			return err
		}
	}
	h.backup = last
	why := h.foreign
	if why == "" && s.differed && !h.certain {
		why = "it differed at an earlier start"
	}
	// A backup from another history is harmless if our newest claim is newer than that backup, or
	// newer than the claim under which it was written.
	replaced := h.claim != nil && (last.Number <= h.claim.Backup || last.Claim != "")
	differs := why != "" && !replaced
	if differs {
		h.err = fmt.Errorf("%w: backup %d in %s/%s, of %s, is from another history: %s. %s",
			ErrSuperseded, last.Number, s.o.Bucket.Name(), h.directory, timeOf(last.Written), why, supersededAdvice)
	}
	if differs == s.differed {
		return nil
	}
	if err := s.custodian.SetDiffered(differs); err != nil { // the next check tries again
		s.o.Logger.Warn("cannot save on the disk whether a copy of this cluster has written to the bucket; retrying", "error", err)
		return nil
	}
	s.differed = differs
	return nil
}

// foreign returns why a backup is not from this history of the cluster (see history); empty if
// there is no such evidence. certain means that it is proven to be from this history: it has one of
// our claims, or this process's registration.
func (s *Guard) foreign(ctx context.Context, c *Chain, e *Entry) (why string, certain bool, err error) {
	if e.Claim != "" {
		if err := s.awaitRecord(ctx, e.Claim); err != nil {
			return "", false, err
		}
		if _, ok := recordOf(s.o.Store.Image(), e.Claim); ok {
			return "", true, nil
		}
		return "the metadata lack its claim", false, nil
	}
	saved, err := c.image(ctx, e)
	if err != nil {
		return "", false, err
	}
	if divergence(e, saved, s.o.Store.Image()) != "" {
		if err := s.catchUp(ctx); err != nil {
			return "", false, err
		}
	}
	img := s.o.Store.Image()
	if why = divergence(e, saved, img); why != "" || saved == nil {
		return why, false, nil
	}
	was, is := saved.Broker(s.o.NodeID), img.Broker(s.o.NodeID)
	return "", was != nil && is != nil && was.Incarnation == is.Incarnation, nil
}

// image returns the metadata of a backup; nil if the backup is damaged. Damage must not prevent the
// next backup.
func (c *Chain) image(ctx context.Context, e *Entry) (*metadata.Image, error) {
	_, img, err := c.Read(ctx, e.Number)
	if bucket.IsError(err) {
		return nil, err
	}
	return img, nil
}

func timeOf(millis int64) string { return time.UnixMilli(millis).UTC().Format(time.RFC3339) }

// divergence returns why img cannot have evolved from the metadata in a backup; empty if it can
// have. saved is the backup's image, or nil if that is damaged. This detects other histories in
// backups without a claim, such as those of older releases and levels.
func divergence(e *Entry, saved, img *metadata.Image) string {
	if e.Offset > img.Offset() {
		return fmt.Sprintf("it has the metadata up to offset %d, which this cluster has not reached", e.Offset)
	}
	if saved == nil {
		return ""
	}
	if saved.NextProducerID() > img.NextProducerID() {
		return "it has later producer IDs"
	}
	for b := range img.Brokers() { // every process of a cluster's copy has registered after the copy was made
		was := saved.Broker(b.ID)
		registered := b.Epoch > 0 && metadata.Offset(b.Epoch) <= saved.Offset()
		if was != nil && was.Epoch > b.Epoch || registered && (was == nil || was.Incarnation != b.Incarnation) {
			return fmt.Sprintf("another process ran as broker %d", b.ID)
		}
	}
	for topic := range saved.Topics() {
		for was := range topic.Partitions.All() {
			p := img.Partition(topic.TopicPartition(was.Index))
			if p == nil {
				continue
			}
			if was.LeaderEpoch > p.LeaderEpoch || later(was.Tier, p.Tier) || p.Contradicts(was, saved.Offset()) {
				return fmt.Sprintf("it has another state of partition %s/%d", topic.Name, was.Index)
			}
		}
	}
	return ""
}

// later reports whether tier a is ahead of b, so that b cannot be a later state of a.
func later(a, b *metadata.Tier) bool {
	if a == nil || b == nil {
		return a != nil
	}
	return a.Generation > b.Generation || a.Generation == b.Generation && (a.Start > b.Start || a.End > b.End)
}

// uploadsChecked limits the partitions whose last upload is looked for in the bucket.
const uploadsChecked = 32

// missing describes which of this cluster's objects the bucket lacks; empty if none. Objects
// uploaded before the newest backup count as present: package tier deals with single lost objects.
func (s *Guard) missing(ctx context.Context, c *Chain, h *history) (string, error) {
	img := s.o.Store.Image()
	claims := img.Claims()
	if img.Follows() != "" || UsesBucket(img) == "" {
		return "", nil
	}
	if h.emptied || h.claim == nil && h.backup == nil && len(claims) > 0 && claims[len(claims)-1].Number > 1 {
		return "has no backup of cluster " + img.ClusterID(), nil
	}
	if h.backup == nil && h.claim != nil && h.claim.Backup > 0 { // the claim names a backup that is missing: a mount may have vanished just before it
		if last, err := c.Newest(ctx, nil); last == nil {
			return "has no backup of cluster " + img.ClusterID(), err
		}
	}
	saved := metadata.Empty()
	if h.backup != nil {
		var err error
		if saved, err = c.image(ctx, h.backup); saved == nil {
			return "", err
		}
	}
	checked := 0
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			if was := saved.Partition(id); p.Tier.Empty() || was != nil && was.Tier != nil && was.Tier.End >= p.Tier.End {
				continue
			}
			switch has, err := s.custodian.HasUpload(ctx, c.Directory, id, *p.Tier); {
			case err != nil:
				return "", err
			case !has:
				return fmt.Sprintf("lacks the records of %s/%d before offset %d", topic.Name, p.Index, p.Tier.End), nil
			}
			if checked++; checked == uploadsChecked {
				return "", nil
			}
		}
	}
	return "", nil
}

// UsesBucket returns the name of a topic that has records or a table in the bucket, or may write
// some there; empty if there is no such topic.
func UsesBucket(img *metadata.Image) string {
	for topic := range img.Topics() {
		if topic.Tiered() || img.Copies(topic) || topic.Config[config.TableKey] == config.TableIceberg {
			return topic.Name
		}
		for p := range topic.Partitions.All() {
			if !p.Tier.Empty() {
				return topic.Name
			}
		}
	}
	return ""
}

// HasTiers reports whether any partition has uploaded records, or has had some.
func HasTiers(img *metadata.Image) bool {
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if p.Tier != nil {
				return true
			}
		}
	}
	return false
}
