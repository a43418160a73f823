package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/node/observe/health"
)

// Two mechanisms keep a rolling restart from taking partitions below min.insync.replicas. Suppose
// that a partition has 3 replicas and needs 2. Node 1 has restarted and serves clients, but is
// still catching up. If node 2 stops now, only one in-sync replica is left, and producers with
// acks=all fail. So InSync reports node 1 as not ready until it has caught up. If node 2 is stopped
// anyway, BeginStop delays its shutdown for a while.

// recovery tracks the replicas of a node that have not been in sync since its start.
type recovery struct {
	contain.Mutex
	listed bool
	behind []kafka.TopicPartition

	connected atomic.Bool // every live node has been connected at least once
}

// InSync is like Serving, but also requires that each of the node's replicas has been in sync once,
// and that the other nodes have connected. A replica that falls behind later does not count: a
// burst of writes must not take all nodes out of a load balancer.
//
// A demoted node stays out of the ISR until it is needed there. If it is only slow, it is therefore
// enough for its replicas to have caught up; see health.Standby.
func (b *Broker) InSync() error {
	if err := b.Serving(); err != nil {
		return err
	}
	img := b.controller.Image()
	if err := b.recovery.check(img, b.id, b.keepsUp(img)); err != nil {
		return err
	}
	return b.checkConnected(img)
}

// keepsUp returns a function that reports whether a replica of this node has all committed records.
func (b *Broker) keepsUp(img *metadata.Image) func(kafka.TopicPartition) bool {
	var unreachable []peer.Unreachable
	if b.peers != nil {
		unreachable = b.peers.Unreachable()
	}
	return func(tp kafka.TopicPartition) bool {
		leader := img.Partition(tp).Leader
		if slices.ContainsFunc(unreachable, func(u peer.Unreachable) bool { return u.Broker == leader }) {
			return false
		}
		p, err := b.replicas.Partition(tp)
		return err == nil && p.KeepsUp()
	}
}

// standsBy reports whether this node is demoted, but each of its replicas is in the ISR or can join
// it within moments.
func (b *Broker) standsBy(img *metadata.Image) bool {
	failure, _ := b.machine.read()
	if !health.Standby(img.Broker(b.id)) || failure.Fault != metadata.NoFault || b.diskFull() || b.stale() || b.Serving() != nil {
		return false
	}
	keepsUp := b.keepsUp(img)
	for topic, p := range img.Partitions() {
		if p.Leader != kafka.NoLeader && lags(p, b.id) && !keepsUp(topic.TopicPartition(p.Index)) {
			return false
		}
	}
	return true
}

// checkConnected returns an error until each live node has connected to this one. Being in sync
// does not prove that they can, because a follower opens its own connections. If DNS still has this
// node's old address, the other nodes can neither elect a controller with it nor replicate from it.
// Demoted nodes are not awaited: their network may be what is broken. A stale node does not know
// which nodes are live.
func (b *Broker) checkConnected(img *metadata.Image) error {
	if b.peers == nil || b.recovery.connected.Load() || b.stale() {
		return nil
	}
	for other := range img.Brokers() {
		if other.ID != b.id && !other.Fenced && !other.Demoted && !b.peers.Mutual(other.ID) {
			return fmt.Errorf("not ready: this node and node %d are not connected in both directions", other.ID)
		}
	}
	b.recovery.connected.Store(true)
	return nil
}

func (r *recovery) check(img *metadata.Image, id kafka.BrokerID, keepsUp func(kafka.TopicPartition) bool) error {
	r.Lock()
	defer r.Unlock()
	if !r.listed {
		r.listed = true
		for topic, p := range img.Partitions() {
			if lags(p, id) {
				r.behind = append(r.behind, kafka.TopicPartition{Topic: topic.ID, Partition: p.Index})
			}
		}
	}
	own := img.Broker(id)
	standby := health.Standby(own)
	r.behind = slices.DeleteFunc(r.behind, func(tp kafka.TopicPartition) bool {
		p := img.Partition(tp)
		return p == nil || !lags(p, id) || standby && keepsUp(tp)
	})
	count := 0
	for _, tp := range r.behind {
		if img.Partition(tp).Leader != kafka.NoLeader { // a replica without a leader has nobody to catch up from
			count++
		}
	}
	if count > 0 && own != nil && own.Demoted {
		return fmt.Errorf("not ready: %d of this node's replicas are out of sync, and it is demoted (%s)", count, own.Reason)
	}
	if count > 0 { // the error names no topics, because the client has not logged in
		return fmt.Errorf("not ready: %d of this node's replicas are catching up", count)
	}
	if own != nil && img.LostVote(own) {
		return errors.New("not ready: this voter has a new disk, and does not vote yet")
	}
	return nil
}

// lags reports whether the broker has an out-of-sync replica of p. A replica that a reassignment is
// adding does not count.
func lags(p *metadata.Partition, id kafka.BrokerID) bool {
	return !slices.Contains(p.ISR, id) && slices.Contains(p.Settled(p.Replicas), id)
}

const (
	// awaitReplicasMax limits the wait, in case a replica never catches up.
	awaitReplicasMax  = 30 * time.Second
	awaitReplicasPoll = 100 * time.Millisecond
	// awaitReplicasQuiet is how long the node waits before it warns that it has not stopped yet.
	awaitReplicasQuiet = 50 * awaitReplicasPoll
)

// BeginStop marks the node as not ready, and waits for other replicas to catch up in partitions
// that would otherwise fall below min.insync.replicas: for at most 30 s, or until ctx ends. Only
// the first call has an effect. Close calls it too; call it directly to give the wait its own
// timeout.
func (b *Broker) BeginStop(ctx context.Context) {
	if b.stopping {
		return
	}
	b.stopping, b.servedInCluster = true, b.agent != nil && b.Ready() == nil
	b.setState("the node is stopping")
	if !b.servedInCluster {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, awaitReplicasMax)
	defer cancel()
	for waited := time.Duration(0); ; waited += awaitReplicasPoll {
		needed := neededUntilCaughtUp(b.controller.Image(), b.id, b.awaited(ctx))
		if needed == 0 {
			return
		}
		switch waited {
		case 0:
			b.log.Info("the stop waits for replicas that are catching up", "partitions", needed)
		case awaitReplicasQuiet:
			b.log.Warn("the stop still waits for replicas that are catching up", "partitions", needed)
		}
		b.streams.Hurry()
		if !clock.Sleep(ctx, b.deps.Clock, awaitReplicasPoll) {
			b.log.Warn("stopping before other replicas have caught up: partitions will have too few in-sync replicas; "+
				"in a rolling restart, wait for /readyz?replicas=in-sync", "partitions", needed)
			return
		}
	}
}

// running returns the other brokers that are connected and not shutting down. Fenced and demoted
// brokers are included: on a busy machine these states pass quickly, and this node's metadata may
// be out of date.
func (b *Broker) running() (ids []kafka.BrokerID) {
	for other := range b.controller.Image().Brokers() {
		if s, _ := b.peers.Status(other.ID); s.Connected && !s.Left && !other.InControlledShutdown {
			ids = append(ids, other.ID)
		}
	}
	return ids
}

// awaited returns the running brokers that are worth waiting for. A demoted one that keeps up is
// not: it joins the ISR only when this node has left it.
func (b *Broker) awaited(ctx context.Context) []kafka.BrokerID {
	return slices.DeleteFunc(b.running(), func(id kafka.BrokerID) bool {
		return health.Standby(b.controller.Image().Broker(id)) && b.fitnessOf(ctx, id).KeepsUp
	})
}

// neededUntilCaughtUp counts the partitions that would have too few in-sync replicas without the
// broker, and have a replica that is catching up on a running broker.
func neededUntilCaughtUp(img *metadata.Image, id kafka.BrokerID, running []kafka.BrokerID) (count int) {
	for topic, p := range img.Partitions() {
		catchesUp := func(other kafka.BrokerID) bool { return lags(p, other) }
		if p.Leader != kafka.NoLeader && slices.ContainsFunc(running, catchesUp) && img.Needs(topic, p, id) {
			count++
		}
	}
	return count
}
