package survivors

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// Each address is tried several times, so that a lost packet or a restart does not pass for the
// loss of a node.
const (
	probeAttempts = 3
	probePause    = time.Second
)

// probe returns the nodes that are given up, or an error if one of them answers.
//
// It does not count votes, because the survivors' list of voters may be outdated. Any node that
// answers either belongs to a working quorum, or has records that the operator should not give up
// by accident.
func (r *recovery) probe(ctx context.Context, own metadata.Lineage, images []*metadata.Image) ([]LostNode, error) {
	nodes := r.others(images)
	errs := make([]error, len(nodes))
	var calls sync.WaitGroup
	for i := range nodes {
		calls.Go(func() {
			for attempt := 0; attempt < probeAttempts && errs[i] == nil; attempt++ {
				if attempt > 0 {
					clock.Sleep(ctx, r.Clock, probePause)
				}
				nodes[i].Error, errs[i] = r.knock(ctx, own, nodes[i].Address)
			}
		})
	}
	calls.Wait()
	nodes = slices.DeleteFunc(nodes, func(n LostNode) bool { return n.Node == kafka.NoLeader })
	return nodes, cmp.Or(ctx.Err(), cmp.Or(errs...))
}

// others returns all addresses of other nodes than the survivors, from the metadata and the
// configuration.
func (r *recovery) others(images []*metadata.Image) (nodes []LostNode) {
	add := func(id kafka.BrokerID, address string) {
		n := LostNode{Node: id, Address: address}
		if address != "" && !slices.Contains(r.ids, id) && !slices.Contains(nodes, n) {
			nodes = append(nodes, n)
		}
	}
	for _, img := range images {
		for b := range img.Brokers() {
			add(b.ID, b.ClusterAddress)
		}
		for _, v := range img.Voters() {
			add(v.ID, v.Address)
		}
	}
	for _, v := range r.Config.ClusterVoters {
		add(kafka.BrokerID(v.ID), v.Addr)
	}
	add(kafka.NoLeader, r.Config.ClusterJoin)
	slices.SortStableFunc(nodes, func(a, b LostNode) int { return cmp.Compare(a.Node, b.Node) })
	return nodes
}

// knock returns why no node of the cluster is at an address, or an error if one may be.
func (r *recovery) knock(ctx context.Context, own metadata.Lineage, address string) (string, error) {
	from, s, err := surveyRPC.CallAddress(ctx, r.Peers, address, peer.None{})
	theirs := from.Lineage()
	if err == nil { // the command runs there
		theirs = s.Identity
	}
	switch {
	case refusal(err):
		return "", fmt.Errorf("a node answers at %s, and may belong to the cluster: %s; stop it, or correct this node's settings", address, cause(err))
	case !identified(from):
		return cause(err), checkAbsent(address, err)
	case theirs.Cluster() != own.Cluster() || own.Replaces(theirs):
		return "the node there is not a member", nil
	case err == nil && slices.Contains(r.ids, from.Broker):
		return fmt.Sprintf("node %d has this address now", from.Broker), nil
	case err == nil:
		return "", fmt.Errorf("this command also runs on node %d at %s: name all survivors in --survivors, on each of them", from.Broker, address)
	case theirs != own:
		return "", fmt.Errorf("the cluster was already recovered, and runs on node %d at %s: "+
			"to join it, move this node's data directory aside, and start the node", from.Broker, address)
	}
	return "", fmt.Errorf("node %d still answers at %s. If a majority of the voters is left, start this node instead. "+
		"Otherwise stop node %[1]d, and name it in --survivors if it has data", from.Broker, address)
}

// checkAbsent returns an error unless a call has failed because nothing is at the address. A DNS
// server that is down, or a process that is paused, says nothing about the loss of a node.
func checkAbsent(address string, err error) error {
	if lookup, ok := errors.AsType[*net.DNSError](err); ok && !lookup.IsNotFound {
		return fmt.Errorf("cannot tell whether a node runs at %s: %s; repair DNS, or add the name to /etc/hosts", address, cause(err))
	}
	if op, ok := errors.AsType[*net.OpError](err); !ok || op.Op != "dial" {
		return fmt.Errorf("something accepts connections at %s, and may be a node that is paused: %s; "+
			"stop it, or block the address in this machine's firewall", address, cause(err))
	}
	return nil
}

// identified reports whether a call has reached a node.
func identified(from peer.Identity) bool { return from.Incarnation != [16]byte{} }

// refusal reports whether a call has failed because a node refused this one, or is not trusted.
func refusal(err error) bool {
	return errors.As(err, new(*peer.RefusedError)) || errors.As(err, new(*peer.UntrustedError))
}

func cause(err error) string { return strings.TrimPrefix(err.Error(), peer.ErrNotSent.Error()+": ") }
