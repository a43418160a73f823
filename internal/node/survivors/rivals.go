package survivors

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

const (
	rivalsInterval = 5 * time.Second
	// rivalsPeriod is how long after a recovery the lost nodes' addresses are tried. They may be
	// given to other machines in the end.
	rivalsPeriod = 7 * 24 * time.Hour
)

// Rivals looks for nodes that run with the ID of a recovered cluster, but do not belong to it.
//
// Suppose that nodes 1 and 2 survive, and that each is recovered while the other is off. Without a
// bucket, neither command can notice. Each cluster has dropped the other's node, so they would
// never meet, while clients take them for one. Therefore a recovered cluster keeps dialling the
// nodes that it has given up.
type Rivals struct {
	Peers  peer.AddressCaller
	Image  func() *metadata.Image
	Clock  clock.Clock
	Logger *slog.Logger

	found atomic.Pointer[[]string]
}

// Found describes the rivals that answered the last round.
func (r *Rivals) Found() []string {
	if found := r.found.Load(); found != nil {
		return *found
	}
	return nil
}

// Run returns when ctx ends, or when there is nothing left to look for.
func (r *Rivals) Run(ctx context.Context) {
	for {
		img := r.Image()
		addresses, recovered := img.GivenUp()
		if len(addresses) == 0 || len(r.Found()) == 0 && wall.Now(r.Clock).Sub(recovered) > rivalsPeriod {
			return
		}
		found := r.look(ctx, img, addresses)
		for _, rival := range found {
			if !slices.Contains(r.Found(), rival) {
				r.Logger.Error("two clusters run with one cluster ID: stop the one that you give up, "+
					"move its data directories aside, and start its nodes again", "cause", rival)
			}
		}
		r.found.Store(&found)
		if !clock.Sleep(ctx, r.Clock, rivalsInterval) {
			return
		}
	}
}

func (r *Rivals) look(ctx context.Context, img *metadata.Image, addresses []string) []string {
	ctx, cancel := context.WithTimeout(ctx, rivalsInterval)
	defer cancel()
	for b := range img.Brokers() {
		addresses = slices.DeleteFunc(addresses, func(address string) bool { return address == b.ClusterAddress })
	}
	found := make([]string, len(addresses))
	var calls sync.WaitGroup
	for i, address := range addresses {
		calls.Go(func() {
			_, _, err := r.Peers.CallAddress(ctx, address, peer.Probe, nil)
			if refused, ok := errors.AsType[*peer.RefusedError](err); ok { // any other error means that no rival is there
				found[i] = describeRival(img.Lineage(), refused.By, address)
			}
		})
	}
	calls.Wait()
	return slices.DeleteFunc(found, func(text string) bool { return text == "" })
}

// describeRival returns "" if the node is no rival.
func describeRival(own metadata.Lineage, node peer.Identity, address string) string {
	switch theirs := node.Lineage(); {
	case theirs == own || theirs.Cluster() != own.Cluster():
		return ""
	case own.Replaces(theirs):
		return fmt.Sprintf("node %d at %s was given up by `chronik recover`, but still runs", node.Broker, address)
	}
	return fmt.Sprintf("node %d at %s was recovered separately", node.Broker, address)
}
