package sim

import (
	"context"
	"fmt"
	"net"
	"time"

	"chronik/internal/base/clock"
)

// domain ends the host names of nodes.
const domain = ".sim.invalid"

// nodeHost returns the host of a node in cluster.voters.
func (c *cluster) nodeHost(id int) string {
	if c.plan.named {
		return fmt.Sprint("node", id, domain)
	}
	return c.nodeIP(id)
}

// lookupFault is a fault of a node's name lookups.
type lookupFault struct {
	host  string // "" for all names
	delay time.Duration
	fails bool // after the delay
}

// lookup is the node's resolver.
func (n *node) lookup(ctx context.Context, host string) ([]string, error) {
	if f := n.lookups.Load(); f != nil && (f.host == "" || f.host == host) {
		clock.Sleep(ctx, clock.System{}, f.delay)
		if ctx.Err() != nil {
			return nil, &net.DNSError{Err: "i/o timeout", Name: host, IsTimeout: true, UnwrapErr: ctx.Err()}
		}
		if f.fails {
			return nil, &net.DNSError{Err: "server misbehaving", Name: host, IsTemporary: true}
		}
	}
	for _, other := range n.cluster.nodes {
		if n.cluster.nodeHost(other.id) == host {
			return []string{other.ip}, nil
		}
	}
	return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
}
