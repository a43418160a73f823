package broker

import (
	"context"
	"io/fs"
	"net"
	"slices"

	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/controller"
	"chronik/internal/storage/store"
)

// A node without cluster.voters forms a cluster of its own. Suppose that the service is started on
// three machines before their configuration is written: there are three clusters, each with a node
// 1, and no later configuration could unite them. So a node that is now told of other nodes starts
// anew, if its cluster has never been used. No record is deleted for that, only the metadata.
//
// The store writes the new identity first, and the metadata are discarded after it. A crash in
// between leaves a directory without a cluster ID, which is examined again.

// startsAnew is store.Options.Unused. Metadata that are damaged or incomplete prove nothing.
func (b *Broker) startsAnew(ctx context.Context, id store.Identity) bool {
	if id.ClusterID != "" && !b.namesOtherNodes() {
		return false
	}
	known, err := controller.Inspect(b.deps.FS, b.metadataDir())
	if vfs.IsAny(err, fs.ErrNotExist, controller.ErrNoMetadata) { // it has only waited for other nodes
		return id.ClusterID == "" && id.NodeID != b.cfg.NodeID
	}
	if err != nil || known.Loss != nil || !known.Image.Unused() {
		return false
	}
	if id.ClusterID == "" {
		return true
	}
	if id.ClusterID != known.Image.ClusterID() { // the metadata are not this directory's
		return false
	}
	if b.joinsItself(ctx) {
		return false
	}
	b.log.Warn("this node ran alone, and has no topics, users or settings; "+
		"it gives up its own cluster for the configured one",
		"cluster", id.ClusterID)
	return true
}

// namesOtherNodes reports whether the configuration makes this node one of several.
func (b *Broker) namesOtherNodes() bool {
	c := b.cfg
	if slices.ContainsFunc(c.ClusterVoters, func(v config.Voter) bool { return v.ID != c.NodeID }) {
		return true
	}
	// All nodes of a cluster may have the same cluster.join, even the one that it names.
	host, port, _ := config.SplitHostPort(c.ClusterJoin)
	ownHost, ownPort := c.ClusterAdvertised()
	itself := c.ClusterJoin == c.ClusterAddr() || (host == ownHost && (port == ownPort || ownPort == 0))
	return c.ClusterJoin != "" && !itself
}

// joinsItself reports whether cluster.join leads to this node's open listener under another name,
// such as the machine's name in DNS. If this node gave up its cluster, there would be none to join.
func (b *Broker) joinsItself(ctx context.Context) bool {
	if b.cfg.ClusterJoin == "" || b.clusterListener == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, advertisedWait)
	defer cancel()
	conn, err := b.deps.Dial(ctx, "tcp", b.cfg.ClusterJoin)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }() // nothing was written
	if portOf(conn.RemoteAddr()) != portOf(b.clusterListener.Addr()) {
		return false
	}
	reached, listening := ipOf(conn.RemoteAddr()), ipOf(b.clusterListener.Addr())
	if listening.IsUnspecified() {
		return reached.IsLoopback() || reached.Equal(ipOf(conn.LocalAddr()))
	}
	return reached.Equal(listening)
}

func ipOf(addr net.Addr) net.IP {
	host, _, _ := config.SplitHostPort(addr.String())
	return net.ParseIP(host)
}
