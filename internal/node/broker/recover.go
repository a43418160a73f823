package broker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"

	"chronik/internal/base/config"
	"chronik/internal/node/survivors"
	"chronik/internal/storage/store"
)

// Recover runs [survivors.Recover] on a stopped node. It opens the data directory, the cluster port
// and the bucket as a start does, but runs none of the node's services.
func Recover(ctx context.Context, cfg *config.Config, deps Deps, req survivors.Request) (_ *survivors.Report, err error) {
	b := New(cfg, deps)
	defer func() { err = errors.Join(err, b.closeParts(ctx)) }()
	if err := b.openSurvivor(ctx); err != nil {
		return nil, err
	}
	metadata := b.controllerOptions()
	if err := b.openCluster(); err != nil {
		return nil, err
	}
	if err := b.openPeers(ctx); err != nil {
		return nil, err
	}
	b.peers.SetClusterID("")
	if cfg.Bucket != "" && !req.WithoutBucket {
		if err := b.connectBucket(); err != nil {
			return nil, err
		}
	}
	return survivors.Recover(ctx, survivors.Node{
		Config: cfg, FS: b.deps.FS, Clock: deps.Clock, Store: b.store, Metadata: metadata, Peers: b.peers, Bucket: b.bucket,
	}, req)
}

// openSurvivor opens the data directory of a member of a cluster. It creates none.
func (b *Broker) openSurvivor(ctx context.Context) error {
	const advice = "give this command the same settings as `chronik start`"
	_, err := b.deps.FS.Stat(path.Join(b.cfg.DataDir, store.IdentityName))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is not the data directory of a node: check that its disk is mounted, and %s", b.cfg.DataDir, advice)
	}
	if err := errors.Join(err, b.protection.Check(), b.shareOpenFiles()); err != nil {
		return err
	}
	o := b.storeOptions()
	o.LeaveWAL = true
	if b.store, err = store.Open(ctx, o); err != nil {
		return b.locked(err)
	}
	b.onStop(func(context.Context) error { return b.store.Close() })
	switch {
	case b.store.Identity().ClusterID == "":
		return fmt.Errorf("the node of %s has never joined a cluster: run this command on a node that has the data", b.cfg.DataDir)
	case b.cfg.ClusterAddr() == "":
		return fmt.Errorf("none of cluster.voters, cluster.join and cluster.listen is set: %s", advice)
	}
	return b.checkOldCopy(ctx)
}
