package formation

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/clock"
)

// ErrExpected means that an empty node was about to form a cluster, but is a member of another.
//
// Suppose that node 1 has started alone, and nodes 2 and 3 have joined it. Node 1 has never needed
// their addresses, so with a new disk it has nothing that names them. It would form a second
// cluster at an address that clients know, and acknowledge their records there. But nodes 2 and 3
// keep dialling it, so it only has to listen.
var ErrExpected = errors.New("this node is empty, but belongs to a running cluster")

const (
	// listenTime covers two dials to a machine that was off, and the pauses after them.
	listenTime = 3 * time.Second
	listenStep = 50 * time.Millisecond
)

// listen returns ErrExpected if a member of a cluster dials this node within listenTime.
func (o *Options) listen(ctx context.Context) error {
	if o.ExpectedBy == nil {
		return nil
	}
	o.Logger.Info("this node is empty and knows no other node; it forms a new cluster unless one calls", "within", listenTime)
	for range listenTime / listenStep {
		if !clock.Sleep(ctx, o.Clock, listenStep) {
			return fmt.Errorf("listen for other nodes: %w", ctx.Err())
		}
		if members := o.ExpectedBy(); len(members) > 0 {
			m := members[0]
			return fmt.Errorf("%w: broker %d of cluster %s expects broker %d at this address. "+
				"If this node's disk is only not mounted, mount it. To fill a new disk from the other nodes, set "+
				"cluster.join=%s and start the node again. If it was the only voter, as in a cluster of two, first "+
				"see `chronik recover --help`. To form a new cluster, first stop the nodes of that one",
				ErrExpected, m.Broker, m.ClusterID, o.Transport.Self().Broker, m.Address)
		}
	}
	return nil
}
