package backup

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// admitMax limits how long a start waits for the other nodes to look for this node's probe.
const admitMax = 3 * time.Second

// CustodyOptions configure a Custody.
type CustodyOptions struct {
	// Leave Uses and Changed unset: the Custody provides them.
	SharingOptions
	FS  vfs.FS
	Dir string // the data directory
	// Hold says whether replicas must keep their local copies of uploaded records.
	Hold func(bool)
	// Refuse makes the node refuse records for tiered topics with an error; nil makes it accept
	// them again.
	Refuse func(error)
}

// Custody decides whether this node's replicas may delete their local copies of uploaded records.
//
// An upload is only as good as the bucket that the next reader has. Suppose that node 1 uploads
// offsets 0 to 999 to a directory that is mistakenly local to its machine. The commit reaches all
// nodes, and local retention would delete those offsets everywhere, although nodes 2 and 3 cannot
// read the object. So replicas keep everything until there are two proofs: that this cluster owns
// the directory (Service.Proven), and that all live brokers see the same bucket (Sharing.Unanimous;
// a standby does without it). If the bucket has a newer history of this cluster, Custody also makes
// the node refuse records for tiered topics.
type Custody struct {
	o       CustodyOptions
	sharing *Sharing
	backups atomic.Pointer[Service] // set by Open
	mu      sync.Mutex              // orders the calls of changed
	shared  bool                    // a majority of the voters use this node's bucket
}

// NewCustody returns a Custody. From now on the replicas keep their local copies of uploaded
// records until the bucket is proven to be the right one.
func NewCustody(o CustodyOptions) *Custody {
	o.Hold(true)
	c := &Custody{o: o}
	o.Changed = c.changed
	o.Uses = func() bool {
		backups := c.backups.Load()
		return backups != nil && backups.Proven()
	}
	c.sharing = NewSharing(o.SharingOptions)
	return c
}

// Admit refuses to start a node whose bucket is not the cluster's bucket. Call it before the
// replicas run.
func (c *Custody) Admit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, admitMax)
	defer cancel()
	return c.sharing.Admit(ctx)
}

// Run compares the bucket with those of the other nodes until ctx ends.
func (c *Custody) Run(ctx context.Context) { c.sharing.Run(ctx) }

// Open returns the node's Service. It checks, until ctx ends, who owns the bucket. Call it before
// clients connect, so that a copy of a cluster refuses the clients' records from the start.
func (c *Custody) Open(ctx context.Context, o Options) *Service {
	o.HasUpload, o.Shared, o.Changed = c.hasUpload, c.sharing.Majority, c.changed
	o.Differed, o.SetDiffered = c.differed(), c.setDiffered
	s := New(o)
	c.backups.Store(s)
	if img := o.Store.Image(); img.Level() >= metadata.TierLevel && UsesBucket(img) != "" {
		_ = s.Confirm(ctx) // Run retries the check
	}
	if o.Peers != nil {
		saveReportRPC.Handle(o.Peers, s.answerSaveReport)
	}
	return s
}

// differedName is an empty file in the data directory; see Options.Differed.
const differedName = "bucket-differs"

func (c *Custody) differed() bool {
	_, err := c.o.FS.Stat(path.Join(c.o.Dir, differedName))
	return err == nil
}

func (c *Custody) setDiffered(differed bool) error {
	name := path.Join(c.o.Dir, differedName)
	if differed {
		return vfs.ReplaceFile(c.o.FS, name, nil)
	}
	if err := c.o.FS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return c.o.FS.SyncDir(c.o.Dir)
}

// hasUpload reports whether the bucket has the manifest or the last object of a tier. Package tier
// replaces the manifest if only the manifest is lost.
func (c *Custody) hasUpload(ctx context.Context, directory string, id kafka.TopicPartition, t metadata.Tier) (bool, error) {
	if _, err := c.o.Bucket.Stat(ctx, format.ManifestKey(directory, id, t.Manifest)); !errors.Is(err, bucket.ErrNotFound) {
		return err == nil, err
	}
	for o, err := range c.o.Bucket.List(ctx, format.PartitionPrefix(directory, id), "") {
		if name, ok := format.ParseKey(o.Key); err != nil || ok && name.End == t.End {
			return err == nil, err
		}
	}
	return false, nil
}

func (c *Custody) changed() {
	backups := c.backups.Load()
	if backups == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	hold := !backups.Proven() || c.o.Store.Image().Follows() == "" && !c.sharing.Unanimous()
	c.o.Hold(hold)
	var refusal error
	if err := backups.Problem(); errors.Is(err, ErrSuperseded) {
		refusal = kafka.ErrPolicyViolation.With("%v", err)
	}
	c.o.Refuse(refusal)
	shared := c.sharing.Majority() == nil
	if shared && !c.shared {
		backups.Wake()
	}
	c.shared = shared
}

// Problems returns why nodes cannot use the bucket until an operator acts, as far as this
// node knows.
func (c *Custody) Problems() []string {
	problems := c.sharing.Problems()
	if backups := c.backups.Load(); backups != nil {
		if err := backups.Problem(); err != nil {
			problems = append(problems, err.Error())
		}
	}
	return problems
}
