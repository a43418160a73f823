package broker

import (
	"context"
	"fmt"
	"path"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/coord/coordinator"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/ownership"
	"chronik/internal/remote/publish"
	"chronik/internal/remote/recall"
	"chronik/internal/remote/restore"
	"chronik/internal/remote/standby"
	"chronik/internal/remote/tier"
	"chronik/internal/remote/transit"
	"chronik/internal/remote/undo"
)

const (
	// cacheDir is the directory for records from the bucket, below the data directory.
	cacheDir = "bucket-cache"
	// fenceCheckMax limits how long startup waits to check whether another cluster has taken over
	// this cluster's directory in the bucket.
	fenceCheckMax = 3 * time.Second
)

// openBucket opens the bucket, if one is configured, and the reader that fetches records from it.
func (b *Broker) openBucket(ctx context.Context) (err error) {
	if b.cfg.Bucket == "" {
		return nil
	}
	if err := b.connectBucket(); err != nil {
		return err
	}
	if b.deps.Bucket == nil {
		b.run(ctx, b.checkBucket)
	}
	b.remote, err = recall.NewReader(recall.Options{
		Bucket: b.bucket, Directory: func() string { return b.controller.Image().BucketDirectory() },
		FS: b.deps.FS, Dir: path.Join(b.cfg.DataDir, cacheDir), Config: b.live, Codecs: b.codecs,
		Clock: b.deps.Clock, Logger: b.logger("tier"), Space: b.store.Space(),
		Follows: func() bool { return b.controller.Image().Follows() != "" },
	})
	if err != nil {
		return fmt.Errorf("open the bucket: %w", err)
	}
	b.run(ctx, b.remote.Run)
	b.replicas.SetRemote(b.remote)
	return nil
}

// connectBucket sets b.bucket.
func (b *Broker) connectBucket() (err error) {
	c := bucket.ConfigFrom(b.cfg)
	c.FS, c.Clock = b.untimedFS, b.deps.Clock
	if b.bucket = b.deps.Bucket; b.bucket == nil {
		if b.bucket, err = bucket.Open(c); err != nil {
			return err
		}
	}
	b.onStop(func(context.Context) error { return b.bucket.Close() })
	return nil
}

// drainLimit is above the time that a frame can spend in the bucket.
const drainLimit = 3 * time.Second

// drainRelay waits until the followers have the records that are on their way through the bucket.
// Producers with acks=1 have their acknowledgements for half a second's records that no follower
// has, and a new leader would drop them.
func (b *Broker) drainRelay(ctx context.Context) {
	if b.relay == nil {
		return
	}
	b.relay.Bypass()
	deadline := b.deps.Clock.Now().Add(drainLimit)
	for _, p := range b.replicas.Partitions() {
		if !p.Config().ViaBucket {
			continue
		}
		for s := p.Status(); s.Leads && p.HighWatermark() < s.LogEnd; {
			if b.deps.Clock.Now().After(deadline) || !clock.Sleep(ctx, b.deps.Clock, 5*time.Millisecond) {
				return
			}
		}
	}
}

// startRelay lets topics replicate through the bucket. A node without a bucket has a relay too,
// which tells the leaders so.
func (b *Broker) startRelay(ctx context.Context) {
	b.relay = transit.New(transit.Options{
		NodeID: b.id, Image: b.controller.Image, Bucket: b.bucket, Sweep: b.cfg.Rack != "", MinBytes: b.deps.RelayMinBytes,
		Memory: b.cfg.Memory, Clock: b.deps.Clock, Logger: b.logger("transit"),
	})
	b.streams.SetRelay(b.relay)
	b.run(ctx, b.relay.Run)
}

// checkBucket tests the bucket and logs any problem, so that operators learn of it long before the
// first upload fails.
func (b *Broker) checkBucket(ctx context.Context) {
	if err := bucket.Verify(ctx, b.bucket); err != nil && ctx.Err() == nil {
		b.log.Error("the bucket cannot be used; see chronik tier check", "error", err)
	}
}

// admitBucket refuses to start a node that is configured with a different bucket than the cluster
// uses.
func (b *Broker) admitBucket(ctx context.Context, tierRetention *tier.TierRetention) error {
	b.custody = ownership.NewCustody(ownership.CustodyOptions{
		SharingOptions: ownership.SharingOptions{
			NodeID: b.id, Store: b.controller, Bucket: b.bucket, Peers: b.endpoint(),
			Clock: b.deps.Clock, Logger: b.logger("backup"),
		},
		FS: b.deps.FS, Dir: b.cfg.DataDir, Replicas: localCopies{b, tierRetention},
	})
	return b.custody.Admit(ctx)
}

// localCopies implements ownership.Replicas.
type localCopies struct {
	b             *Broker
	tierRetention *tier.TierRetention
}

func (c localCopies) Hold(hold bool) {
	c.b.store.HoldTiered(hold)
	c.tierRetention.Hold(hold)
}

func (c localCopies) Refuse(err error) { c.b.refusals.Superseded.Set(err) }

// startedLater stands for the schema registry, the standby and the retention of share groups, which
// later steps of the node's start create.
type startedLater struct{ b *Broker }

func (l startedLater) Conflicts(ctx context.Context, records []coordinator.Record) (int, error) {
	return l.b.schemas.Conflicts(ctx, records)
}

func (l startedLater) Copied(ctx context.Context) restore.Copied { return l.b.standby.Copied(ctx) }

func (l startedLater) Held(id kafka.TopicPartition, end kafka.Offset) kafka.Offset {
	return l.b.held(id, end)
}

// openBackups prepares to save the metadata and the state of this node in the bucket.
func (b *Broker) openBackups(ctx context.Context) error {
	b.local = &backup.Node{
		ID: b.id, Store: b.controller, Replicas: b.replicas, Groups: b.groups, Peers: b.endpoint(), Clock: b.deps.Clock, Codecs: b.codecs,
	}
	b.local.Serve()
	if b.bucket == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), fenceCheckMax)
	defer cancel()
	b.guard = b.custody.Open(ctx, ownership.Options{
		NodeID: b.id, Store: b.controller, Bucket: b.bucket, Config: b.live, Unclean: b.store.Unclean(),
		Clock: b.deps.Clock, Logger: b.logger("backup"),
	})
	b.restores = restore.New(restore.Options{
		Store: b.controller, Bucket: b.bucket, Static: b.cfg, Guard: b.guard, Schemas: startedLater{b},
		Standby: startedLater{b}, Clock: b.deps.Clock, Logger: b.logger("backup"),
	})
	b.onClose(b.restores.Close)
	b.backups = backup.New(backup.Options{
		NodeID: b.id, Store: b.controller, Bucket: b.bucket, Static: b.cfg, Config: b.live, Peers: b.endpoint(),
		Guard: b.guard, Node: b.local, Restorer: b.restores, Codecs: b.codecs, Clock: b.deps.Clock, Logger: b.logger("backup"),
	})
	b.background.Go(b.backups.Run)
	return nil
}

// startUploads moves closed segments to the bucket.
func (b *Broker) startUploads(context.Context) error {
	if b.bucket == nil {
		if peers := b.endpoint(); peers != nil {
			tier.HandleWithoutBucket(peers)
		}
		return nil
	}
	b.uploads = tier.NewManager(tier.ManagerOptions{
		Bucket: b.backups.Guarded(), Metadata: b.controller, Broker: b.id, Config: b.live, Peers: b.endpoint(),
		Skipped: b.restores.Skipped,
		Partitions: func(yield func(tier.Partition) bool) {
			for _, p := range b.replicas.Partitions() {
				// Skip partitions that a standby mirrors: their objects in the bucket belong to the
				// followed cluster.
				if p.Source() != standby.Source && !yield(p) {
					return
				}
			}
		},
		TableEnd: b.tableEnd,
		Backups:  b.backups, Disk: b.store, Short: b.short, Shares: startedLater{b},
		Codecs: b.codecs, Clock: b.deps.Clock, Logger: b.logger("tier"),
	})
	b.undo = undo.New(undo.Options{
		NodeID: b.id, Store: b.controller, Bucket: b.backups.Guarded(), Tier: b.uploads, Replicas: b.replicas, Groups: b.groups,
		Peers: b.endpoint(), Memory: b.cfg.Memory, Clock: b.deps.Clock, Logger: b.logger("tier"),
	})
	b.background.Go(func(ctx context.Context) { b.uploads.Run(ctx, b.undo) })
	b.background.Go(b.shareUploads)
	return nil
}

// startPublisher publishes new records for a second region, if the configuration says so.
func (b *Broker) startPublisher(ctx context.Context) error {
	if b.bucket == nil {
		if b.live.Load().RegionPublishInterval > 0 {
			b.log.Warn("region.publish.interval.ms has no effect on this node: set bucket")
		}
		return nil
	}
	b.publisher = publish.New(publish.Options{
		Bucket: b.backups.Guarded(), Metadata: b.controller, Backups: b.backups, Broker: b.id, Config: b.live, Codecs: b.codecs,
		Partitions: func(yield func(publish.Partition) bool) {
			for _, p := range b.replicas.Partitions() {
				// Skip topics that are being restored: their local logs still end before their
				// records in the bucket do.
				if p.Source() != undo.Source && !yield(p) {
					return
				}
			}
		},
		Uploads: b.uploads, Refusal: &b.refusals.Replaced, Transactions: b.txns, Groups: b.local, Peers: b.endpoint(),
		Clock: b.deps.Clock, Logger: b.logger("region"),
	})
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), fenceCheckMax)
	defer cancel()
	b.publisher.Check(ctx)
	b.cuts.Store(b.publisher)
	b.background.Go(b.publisher.Run)
	b.background.Go(func(ctx context.Context) { b.backups.SaveOffsets(ctx, b.publisher) })
	return nil
}

// withinStopShare limits a wait for the bucket to a quarter of the time that is left for the stop.
func (b *Broker) withinStopShare(ctx context.Context) (context.Context, context.CancelFunc) {
	left := b.cfg.ShutdownLimit
	if deadline, ok := ctx.Deadline(); ok {
		left = min(left, time.Until(deadline))
	}
	return context.WithTimeout(ctx, left/4)
}

// publishBeforeHandOver uploads the newest records and transactions of a stopping cluster member.
func (b *Broker) publishBeforeHandOver(ctx context.Context) {
	ctx, cancel := b.withinStopShare(ctx)
	defer cancel()
	b.publisher.PrepareStop(ctx, b.leaseValid())
}

// publishAtStop uploads what is left after the node's last request. A failure does not fail the
// stop, because the records are safe on the disk.
func (b *Broker) publishAtStop(ctx context.Context) error {
	if b.publisher == nil || b.healthy() != nil {
		return nil
	}
	ctx, cancel := b.withinStopShare(ctx)
	defer cancel()
	if b.agent == nil { // the last commits may have no markers yet, and a cut waits for those
		b.publisher.PrepareStop(ctx, true)
	}
	if err := b.publisher.Drain(ctx); err != nil {
		b.log.Warn("stopping before the bucket has the newest records; a restore would lack them, so keep this node's disk", "error", err)
	}
	return nil
}

// lastCut returns the time up to which all transactions are completely in the bucket. It implements
// store.Options.LastCut; the store starts before the publisher.
func (b *Broker) lastCut() time.Time {
	if p := b.cuts.Load(); p != nil {
		return p.LastCut()
	}
	if b.cfg.Bucket == "" {
		return wall.Now(b.deps.Clock)
	}
	return time.Time{}
}

// startStandby starts the service that follows another cluster. It is idle unless the metadata make
// this cluster a standby.
func (b *Broker) startStandby(context.Context) error {
	if b.bucket == nil {
		return nil
	}
	b.standby = standby.New(standby.Options{
		NodeID: b.id, Store: b.controller, Bucket: b.bucket, Remote: b.remote, Static: b.cfg, Memory: b.cfg.Memory, Peers: b.endpoint(),
		Replicas: b.replicas, Groups: b.local, Transactions: b.txns, Backups: b.backups, Uploads: b.uploads,
		FS: b.deps.FS, Dir: b.cfg.DataDir, Poll: b.deps.MirrorPoll, Clock: b.deps.Clock, Logger: b.logger("region"),
	})
	b.follower.Store(b.standby)
	b.background.Go(b.standby.Run)
	return nil
}

// holds reports whether a Kafka client must wait for a restore. The exception for chronik's own
// commands grants no permission, so it does no harm that any client can claim their ID.
func (b *Broker) holds(clientID string) bool {
	return clientID != api.CommandClientID && b.handlers.AwaitsRestore()
}

// Region returns the status of this cluster as a standby.
func (b *Broker) Region(ctx context.Context) (*standby.Status, error) { return b.standby.Status(ctx) }

// BucketProblems returns the problems that keep nodes from using the bucket until an operator acts,
// as far as this node knows. It must not be called before Start has returned.
func (b *Broker) BucketProblems() []string { return b.custody.Problems() }

// bucketAndRegionProblems returns BucketProblems, or else why records are not being published.
func (b *Broker) bucketAndRegionProblems() []string {
	problems := b.BucketProblems()
	if b.publisher != nil && len(problems) == 0 { // a problem with the bucket would be the cause of the publisher's problem
		if problem := b.publisher.Problem(); problem != "" {
			return []string{problem}
		}
	}
	return problems
}
