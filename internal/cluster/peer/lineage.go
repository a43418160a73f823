package peer

import (
	"errors"
	"fmt"

	"chronik/internal/cluster/metadata"
)

// ErrLeftBehind means that the cluster was recovered from a lost majority without this node.
var ErrLeftBehind = errors.New("the cluster was recovered without this node")

// Lineage returns the node's ClusterID, which in a recovered cluster also names the recovery.
func (id Identity) Lineage() metadata.Lineage { return metadata.Lineage(id.ClusterID) }

// otherCluster returns the reason for which two nodes of different clusters refuse each other.
func otherCluster(self, from Identity) string {
	text := fmt.Sprintf("broker %d belongs to cluster %s, but broker %d at %s to cluster %s",
		self.Broker, self.ClusterID, from.Broker, from.Address, from.ClusterID)
	if self.Lineage().Cluster() != from.Lineage().Cluster() {
		return text
	}
	return text + ": they did not take part in the same `chronik recover`; " +
		"move the data directory of the node that you give up aside, and start it again"
}

// noteRecovery calls Options.LeftBehind if a peer has refused a connection because the cluster was
// recovered. Only connections that this node has dialled count: a copy of a member on which someone
// practises a recovery can reach the cluster, but does not answer at a member's address.
func (n *Node) noteRecovery(err error) {
	refused, ok := errors.AsType[*RefusedError](err)
	if !ok || n.opts.LeftBehind == nil || !refused.By.Lineage().Replaces(n.Self().Lineage()) {
		return
	}
	n.opts.LeftBehind(fmt.Errorf("%w, and continues on broker %d at %s: move this node's data directory aside, "+
		"and start it again; if it was named in --survivors, run `chronik recover` on all survivors again",
		ErrLeftBehind, refused.By.Broker, refused.By.Address))
}
