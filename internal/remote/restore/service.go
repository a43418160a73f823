package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/ownership"
)

// Options configure a Service.
type Options struct {
	Store  metadata.Store
	Bucket bucket.Bucket
	// Static is the node's configuration without dynamic keys; nil for the defaults.
	Static  *config.Config
	Guard   *ownership.Guard
	Schemas Schemas
	Standby Standby
	Clock   clock.Clock
	Logger  *slog.Logger
}

// Schemas is this cluster's schema registry.
type Schemas interface {
	// Conflicts counts the versions in a copy of a registry that contradict this one.
	Conflicts(ctx context.Context, records []coordinator.Record) (int, error)
}

// Standby is the part of standby.Service that a Service uses.
type Standby interface {
	// Copied returns what this cluster has of the followed one.
	Copied(ctx context.Context) Copied
}

// Copied is what a standby has at one moment. A dry run asks for it before it chooses a cut, so
// that the commits of a running primary do not seem to be beyond that cut.
type Copied struct {
	Cut  *backup.Cut // the newest one that the controller's node has read; may be nil
	Ends map[kafka.TopicPartition]kafka.Offset
	Kept KeptLogs
	// Differing are the logs with records that the followed cluster has lost.
	Differing map[kafka.TopicPartition]*backup.Log
	// Search makes a promotion's search for commits beyond a cut, in the logs up to Ends. It
	// returns each log's hazard, if any, and why logs were not searched. It may be nil.
	Search func(context.Context, *backup.Cut) (hazards map[kafka.TopicPartition]string, problems []string)
}

// Service plans restores, and begins them.
type Service struct {
	o     Options
	plans plans
}

// New returns a Service.
func New(o Options) *Service {
	s := &Service{o: o}
	s.plans.mu.byRequest = map[planRequest]*planning{}
	return s
}

// Continue takes over the directory of another cluster, whose newest backup is last, and restores
// from it. It implements backup.Restorer.
func (s *Service) Continue(ctx context.Context, c *ownership.Chain, last *ownership.Entry) error {
	img := s.o.Store.Image()
	next := ownership.Entry{
		Number: last.Number + 1, Cluster: img.ClusterID(), Owners: last.Owners, Restoring: last.Restoring,
		Written: wall.Now(s.o.Clock).UnixMilli(),
	}
	if last.Owner() != img.ClusterID() {
		next.Owners = append(slices.Clone(last.Owners), img.ClusterID())
		late, err := restored(ctx, c, img)
		if err != nil {
			return err
		}
		if late {
			s.o.Logger.Warn("ignoring a backup of the replaced cluster that arrived late",
				"directory", c.Directory, "backup", last.Number, "cluster", last.Owner())
			next.Restoring = 0
			return s.o.Guard.Add(ctx, c, next)
		}
		next.Restoring = cmp.Or(last.Restoring, last.Number) // the backups of an unfinished restore are not complete
		if err := s.o.Guard.TakeOver(ctx, c, last, next); err != nil {
			return err
		}
	}
	return s.beginRestore(ctx, c)
}

// restored reports whether this cluster has already completed a restore in the directory: its
// metadata list uploaded records (tiers), and the bucket has the restore's Result. A newest backup
// from another cluster must then have arrived late in a replicated bucket, and restoring it would
// undo all later changes. Tiers alone prove nothing, because an unfinished restore may have created
// some.
func restored(ctx context.Context, c *ownership.Chain, img *metadata.Image) (bool, error) {
	if !ownership.HasTiers(img) {
		return false, nil
	}
	_, err := c.Bucket.Stat(ctx, resultKey(c.Directory, img.ClusterID()))
	if errors.Is(err, bucket.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// Right after a promotion or restore, the newest records are only on the new cluster's disks and in
// the old cluster's packs (package publish). The new cluster then uploads them in segments, saves a
// backup, and writes an object under savedKey. Until that object exists, the old packs stay, and a
// restore of the new cluster uses them.

func savedKey(directory, cluster string) string {
	return directory + "/restores/" + cluster + ".saved.json"
}

// Takeover returns the result of a cluster's restore or promotion in a directory, nil if there is
// none, and whether the cluster has yet to save the records that it took over.
func Takeover(ctx context.Context, b bucket.Bucket, directory, cluster string) (r *Result, unsaved bool, err error) {
	if r, err = readResult(ctx, b, resultKey(directory, cluster)); r == nil {
		return nil, false, err
	}
	_, err = b.Stat(ctx, savedKey(directory, cluster))
	if errors.Is(err, bucket.ErrNotFound) {
		return r, true, nil
	}
	return r, false, err
}

// Skipped returns the offsets of a partition's objects that the restores, promotions and recoveries
// in this cluster's directory have not used.
func (s *Service) Skipped(ctx context.Context, id kafka.TopicPartition) (all []metadata.OffsetRange, _ error) {
	directory := s.o.Store.Image().BucketDirectory()
	last, err := ownership.NewChain(s.o.Bucket, directory).Latest(ctx, s.o.Guard.Known(directory))
	if err != nil {
		return nil, err
	}
	for _, cluster := range slices.Concat(last.Owners[1:], []string{recoveries}) {
		r, err := readResult(ctx, s.o.Bucket, resultKey(directory, cluster))
		if err != nil {
			return nil, err
		}
		if r == nil || last.Ousted(cluster) {
			continue
		}
		for _, o := range r.Skipped {
			if o.Topic == id.Topic.Hex() && o.Partition == id.Partition {
				all = append(all, metadata.OffsetRange{Start: o.From, End: o.To})
			}
		}
	}
	return all, nil
}

// MarkSaved records in the bucket that all records which a cluster took over in a restore or
// promotion are now in its own uploaded segments and metadata backups.
func MarkSaved(ctx context.Context, b bucket.Bucket, directory, cluster string, now int64) error {
	content := fmt.Appendf(nil, `{"version":%d,"saved":%d}`, ownership.Version, now)
	return bucket.Ensure(ctx, b, savedKey(directory, cluster), content)
}
