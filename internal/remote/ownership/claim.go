package ownership

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
)

// A copy of a cluster's disks has the same cluster ID as the original, so Entry.Owners cannot tell
// the two histories apart. Claims can. A claim is a small numbered object with a random ID, which
// is committed to the metadata before the object is written. Each number is written once, and only
// the history whose metadata contain the newest claim's ID may use the directory.
//
// For example, the disks are snapshotted at claim 7, and the cluster goes on to write claim 8.
// Nodes started from the snapshot do not find the ID of claim 8 in their metadata, and are fenced.
// Without claims they would mistake the original's newer objects for leftovers and delete them.
// Since the ID is committed first, a crash or a lost response cannot make a cluster fence itself.

const (
	claimBytesMax = 4 << 10
	// claimsKept is the minimum number of claims that stay in the bucket.
	claimsKept = 10
	// commitMax is the timeout for committing a claim to the metadata. When a cluster shuts down,
	// its last node has no quorum, and saves its backup without a new claim.
	commitMax = 2 * time.Second
)

var errNoQuorum = errors.New("the claim on the bucket was not committed")

// claim is the content of the object with which one history of a cluster claims the directory in
// the bucket; see the top of this file.
type claim struct {
	Version int            `json:"version"`
	Number  int64          `json:"number"`
	ID      string         `json:"id"` // hexadecimal
	Node    kafka.BrokerID `json:"node"`
	Written int64          `json:"written"` // milliseconds since 1970
	Backup  int64          `json:"backup"`  // the number of the newest backup at that time
	// Settled is false while the claim is provisional ("on probation"). Its writer started after an
	// unclean shutdown, so it may be running on a snapshot, and the original cluster may still take
	// the directory back.
	Settled bool `json:"settled"`
	// Probation replaces Settled=false in the claims of a recovered cluster: the claim is
	// provisional only for clusters of this lineage. Otherwise a lost majority that still runs, on
	// whatever release, would consider itself the original and take the directory back.
	Probation metadata.Lineage `json:"probation,omitempty"`

	damaged error // why the object cannot be decoded; then only Number is set
}

// seenBy returns the claim, which may be nil, with the value that Settled has for a cluster.
func (c *claim) seenBy(reader metadata.Lineage) *claim {
	if c == nil || c.Probation == "" || c.Probation != reader {
		return c
	}
	provisional := *c
	provisional.Settled = false
	return &provisional
}

// claims is the sequence of a cluster's claims in a directory.
type claims struct {
	bucket bucket.Bucket
	prefix string
}

func (c *Chain) claims(cluster string) claims {
	return claims{c.Bucket, c.Directory + "/claims/" + cluster + "/"}
}

func (c claims) key(number int64) string { return fmt.Sprintf("%s%020d", c.prefix, number) }

// numbers returns the numbers of all claims.
func (c claims) numbers(ctx context.Context) (all []int64, err error) {
	for o, err := range c.bucket.List(ctx, c.prefix, "") {
		if err != nil {
			return nil, err
		}
		if n, err := strconv.ParseInt(strings.TrimPrefix(o.Key, c.prefix), 10, 64); err == nil && n > 0 && o.Key == c.key(n) {
			all = append(all, n)
		}
	}
	return all, nil
}

// newest returns the last claim, nil if there is none. known is a claim that was found before, or
// nil.
func (c claims) newest(ctx context.Context, known *claim) (*claim, error) {
	all, err := c.numbers(ctx)
	if err != nil {
		return nil, err
	}
	number := slices.Max(append(all, 0))
	if known != nil && number < known.Number { // the listing may be outdated
		switch _, err := c.bucket.Stat(ctx, c.key(known.Number)); {
		case err == nil:
			number = known.Number
		case !errors.Is(err, bucket.ErrNotFound):
			return nil, err
		}
	}
	switch {
	case number == 0:
		return nil, nil
	case known != nil && number == known.Number && known.damaged == nil:
		return known, nil
	}
	content, err := bucket.ReadAll(ctx, c.bucket, c.key(number), claimBytesMax)
	if errors.Is(err, bucket.ErrTooLarge) {
		return &claim{Number: number, damaged: bucket.ErrTooLarge}, nil
	}
	if err != nil {
		return nil, err
	}
	return decodeClaim(content, number), nil
}

func decodeClaim(content []byte, number int64) *claim {
	c := &claim{}
	err := json.Unmarshal(content, c)
	_, valid := claimID(c.ID)
	switch {
	case err != nil:
	case c.Version != Version:
		err = UnsupportedVersion(c.Version)
	case c.Number != number || !valid:
		err = errors.New("the claim's number or ID is missing or wrong")
	default:
		return c
	}
	return &claim{Number: number, damaged: err}
}

func claimID(text string) (id [16]byte, ok bool) {
	b, err := hex.DecodeString(text)
	copy(id[:], b)
	return id, err == nil && len(b) == len(id)
}

// recordOf returns a claim's metadata record. The result is false if img has no such record, which
// means that another history of the cluster wrote the claim.
func recordOf(img *metadata.Image, id string) (metadata.Claim, bool) {
	if id, ok := claimID(id); ok {
		return img.Claim(id)
	}
	return metadata.Claim{}, false
}

// write stores a claim, unless its number is taken.
func (c claims) write(ctx context.Context, next claim) error {
	content, err := json.Marshal(&next)
	if err != nil {
		return err
	}
	return bucket.Ensure(ctx, c.bucket, c.key(next.Number), content)
}

// prune deletes old claims.
func (c claims) prune(ctx context.Context, newest int64) error {
	all, err := c.numbers(ctx)
	if err != nil {
		return err
	}
	var old []string
	for _, n := range all {
		if n <= newest-claimsKept {
			old = append(old, c.key(n))
		}
	}
	if len(old) == 0 {
		return nil
	}
	return bucket.DeleteSuperseded(ctx, c.bucket, old, c.key(newest))
}

// commit adds a claim on the bucket directory with a new ID to the metadata, and returns the ID.
func (s *Guard) commit(ctx context.Context, cmd metadata.ClaimBucket) (string, error) {
	if s.o.Store.Controller() == kafka.NoLeader {
		return "", fmt.Errorf("%w: the cluster has no controller", errNoQuorum)
	}
	_, _ = rand.Read(cmd.Claim.ID[:]) // never fails
	limit := commitMax
	if deadline, ok := ctx.Deadline(); ok { // leave time for the backup
		limit = min(limit, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := s.o.Store.ClaimBucket(ctx, cmd); err != nil {
		return "", fmt.Errorf("%w: %w", errNoQuorum, err)
	}
	return hex.EncodeToString(cmd.Claim.ID[:]), nil
}

// claim writes the next claim on the bucket directory, numbered after the newest that this node has
// seen. It fails if the newest claim then turns out to be from another history: a copy of this
// cluster's disks, or the original.
func (s *Guard) claim(ctx context.Context, c *Chain, settled, forced bool) error {
	next := claim{Version: Version, Number: 1, Node: s.o.NodeID, Written: wall.Now(s.o.Clock).UnixMilli(), Settled: settled}
	if h := s.history(); h.claim != nil {
		next.Number = h.claim.Number + 1
	}
	if last := s.Known(c.Directory); last != nil {
		next.Backup = last.Number
	}
	if own := s.o.Store.Image().Lineage(); !settled && own.Recoveries() > 0 {
		next.Settled = true
		next.Probation = own
	}
	s.unclaimed.Store(false)
	var err error
	if next.ID, err = s.commit(ctx, metadata.ClaimBucket{Claim: metadata.Claim{Number: next.Number}, Forced: forced}); err != nil {
		return err
	}
	all := c.claims(s.o.Store.Image().ClusterID())
	if err := all.write(ctx, next); err != nil {
		return err
	}
	// A successful write proves nothing by itself: during a long pause, another writer may have
	// used this number and pruned it again.
	if _, err := s.check(ctx, c, 0); err != nil {
		return err
	}
	if err := s.Fenced(); err != nil || next.Number%claimsKept != 0 {
		return err
	}
	return all.prune(ctx, next.Number)
}

// ClaimForBackup writes a new claim on the bucket directory before a backup, if the metadata have
// changed since the last claim. This fences copies of the disks that lack those changes.
func (s *Guard) ClaimForBackup(ctx context.Context, c *Chain) error {
	img := s.o.Store.Image()
	if s.history().claimed < img.Offset() {
		// Without a quorum there is no claim. Readers then compare the backup itself with their
		// metadata.
		if err := s.claim(ctx, c, s.settles(), false); !errors.Is(err, errNoQuorum) {
			return err
		}
	}
	// Check the bucket, as s.claim would have done. If its mount has vanished since the last check,
	// the backup would refer to objects that are not there.
	if _, err := s.check(ctx, c, 0); err != nil {
		return err
	}
	return s.history().err
}

const (
	// claimPause is the minimum time between two claims on the bucket directory, except those
	// written for a backup.
	claimPause = 2 * time.Second
	// probationMargin is added to the time that a claim stays provisional, within which a running
	// original cluster would check the bucket; see settles.
	probationMargin = 2 * time.Second
)

// KeepClaimed renews the claim on the bucket directory between backups, on the controller's node,
// until ctx ends. It does so soon after an upload or a node's start, which fences earlier copies of
// the disks, and when a copy has started beside this cluster.
func (s *Guard) KeepClaimed(ctx context.Context) {
	uploads := s.o.Store.Subscribe(s.o.Store.Image().Offset())
	var watch sync.WaitGroup
	defer watch.Wait()
	watch.Go(func() { s.watchUploads(ctx, uploads) })
	for ctx.Err() == nil {
		pause, wake := s.o.Config.Load().BackupInterval, s.renew
		if s.claimDue() {
			pause, wake = claimPause, nil
			if err := s.renewClaim(ctx); err != nil && ctx.Err() == nil {
				s.o.Logger.Debug("cannot renew the claim on the bucket; retrying", "error", err)
			}
		} else if h := s.history(); h.owned && !h.settled {
			pause = claimPause
		}
		pace.SleepOrWake(ctx, s.o.Clock, pause, wake)
	}
}

// watchUploads notes changes of the metadata after which the claim on the bucket directory must be
// renewed soon.
func (s *Guard) watchUploads(ctx context.Context, cursor *metadata.Cursor) {
	for batch := range cursor.Batches(ctx) {
		if slices.ContainsFunc(batch.Events, func(event metadata.Event) bool {
			switch event.(type) {
			case metadata.TierChanged, metadata.BrokerRegistered:
				return true
			}
			return false
		}) {
			s.urgent.Store(int64(s.o.Store.Image().Offset()))
			chans.Signal(s.renew)
		}
	}
}

func (s *Guard) claimDue() bool {
	img, h := s.o.Store.Image(), s.history()
	switch {
	case img.Follows() != "" || s.o.Store.Controller() != s.o.NodeID:
		return false
	case errors.Is(h.err, errContested):
		return true
	case h.claim == nil || s.Fenced() != nil: // the first claim is written with a backup
		return false
	}
	age := wall.Now(s.o.Clock).Sub(time.UnixMilli(h.claim.Written)).Abs()
	return int64(h.claimed) < s.urgent.Load() || !h.claim.Settled && s.settles() ||
		s.unclaimed.Load() && age >= s.o.Config.Load().BackupInterval
}

func (s *Guard) renewClaim(ctx context.Context) error {
	if err := s.writing.TakeOrEnd(ctx); err != nil {
		return err
	}
	defer s.writing.Free()
	c := &Chain{s.o.Bucket, s.o.Store.Image().BucketDirectory()}
	if _, err := s.check(ctx, c, freshFor); err != nil || !s.claimDue() {
		return err
	}
	if errors.Is(s.history().err, errContested) {
		return s.contest(ctx, c)
	}
	return s.claim(ctx, c, s.settles(), false)
}

// contest takes the directory back from a copy of this cluster whose claim is still provisional;
// see settles.
func (s *Guard) contest(ctx context.Context, c *Chain) error {
	h := s.history()
	if !errors.Is(h.err, errContested) { // another check has ended meanwhile
		return s.Fenced()
	}
	s.o.Logger.Error("a copy of this cluster has started with the same bucket; taking the directory back. "+
		"Stop the copy. Any rows that it has added to an Iceberg table may stay until you start the table anew",
		"directory", c.Directory)
	defer chans.Signal(s.changed) // the copy of this cluster may have written the newest backup
	// The copy raised its leader epochs when it started. Force this cluster's epochs above them, or
	// the copy's uploads, packs and table commits would count as newer.
	err := s.claim(ctx, c, true, s.contested != h.claim.Number)
	if !errors.Is(err, errNoQuorum) {
		s.contested = h.claim.Number
	}
	return err
}

// settles reports whether this node's next claim is final, that is, no longer on probation.
//
// A snapshot of a running node looks like the disk of a crashed node. So after an unclean start,
// claims stay on probation for one and a half backup intervals plus a margin. If the original
// cluster is alive, it sees the claim within that time and takes the directory back. Meanwhile this
// cluster deletes nothing that its backups have released (see Deletable). A clean restart does not
// end the probation.
func (s *Guard) settles() bool {
	h := s.history()
	probation := s.o.Config.Load().BackupInterval*3/2 + probationMargin
	doubtful := s.o.Unclean || h.claim != nil && !h.claim.Settled
	return !doubtful || h.settled || h.owned && s.o.Clock.Now().Sub(h.ownedAt) >= probation
}

// HasClaimed reports whether Options.Unclean has done its work: the bucket has a claim that this
// cluster made after this process started, on probation if need be, or the cluster makes no claims.
func (s *Guard) HasClaimed() bool {
	img := s.o.Store.Image()
	return img.Follows() != "" || s.history().owned
}
