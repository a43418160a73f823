package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Two rules keep a rolling restart from taking partitions below min.insync.replicas. InSync tells
// whoever restarts the nodes when to go on, and BeginStop helps if that was too early.

// recovery tracks the replicas of a node that have not been in sync since its start.
type recovery struct {
	sync.Mutex
	listed bool
	behind []kafka.TopicPartition

	connected atomic.Bool // all live nodes have been connected
}

// InSync is Ready that also waits until each of the node's replicas has been in sync once, and the
// other nodes have connected. A replica that falls behind later does not count: a burst of writes
// must not take all nodes out of a load balancer.
func (b *Broker) InSync() error {
	if err := b.Ready(); err != nil {
		return err
	}
	img := b.controller.Image()
	if err := b.recovery.check(img, b.id); err != nil {
		return err
	}
	return b.checkConnected(img)
}

// checkConnected returns an error until each live node has connected to this one. A follower gets
// in sync over its own connections, while DNS may still give its former address to the others.
// Those could neither elect a controller with it nor copy from it.
func (b *Broker) checkConnected(img *metadata.Image) error {
	if b.peers == nil || b.recovery.connected.Load() {
		return nil
	}
	for other := range img.Brokers() {
		if other.ID != b.id && !other.Fenced && !b.peers.Mutual(other.ID) {
			return fmt.Errorf("not ready: this node and node %d are not connected in both directions", other.ID)
		}
	}
	b.recovery.connected.Store(true)
	return nil
}

func (r *recovery) check(img *metadata.Image, id kafka.BrokerID) error {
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
	r.behind = slices.DeleteFunc(r.behind, func(tp kafka.TopicPartition) bool {
		p := img.Partition(tp)
		return p == nil || !lags(p, id)
	})
	count := 0
	for _, tp := range r.behind {
		if img.Partition(tp).Leader != kafka.NoLeader { // otherwise there is nobody to copy from
			count++
		}
	}
	if count > 0 { // without names of topics, because the client has not logged in
		return fmt.Errorf("not ready: %d of this node's replicas are catching up", count)
	}
	if own := img.Broker(id); own != nil && img.LostVote(own) {
		return errors.New("not ready: this voter has a new disk, and does not vote yet")
	}
	return nil
}

// lags reports whether the broker has a replica outside the in-sync set that no move is adding.
func lags(p *metadata.Partition, id kafka.BrokerID) bool {
	return !slices.Contains(p.ISR, id) && slices.Contains(p.Settled(p.Replicas), id)
}

const (
	// awaitReplicasMax bounds the wait for a replica that does not get in sync at all.
	awaitReplicasMax  = 30 * time.Second
	awaitReplicasPoll = 100 * time.Millisecond
	// awaitReplicasQuiet is the wait after which an operator wonders why the node does not stop.
	awaitReplicasQuiet = 50 * awaitReplicasPoll
)

// BeginStop makes the node not ready, and waits while partitions need it until other replicas have
// caught up: for at most 30 s, or until ctx ends. Only the first call has an effect. Close begins
// with such a call, so BeginStop is for a caller who gives the wait a time of its own.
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
		needed := neededUntilCaughtUp(b.controller.Image(), b.id, b.running())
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

// running returns the other brokers that are connected and do not stop. A fenced or slow one
// counts: on a busy machine that state passes, and this node may not have learned of its end yet.
func (b *Broker) running() (ids []kafka.BrokerID) {
	for other := range b.controller.Image().Brokers() {
		if s, _ := b.peers.Status(other.ID); s.Connected && !s.Left && !other.InControlledShutdown {
			ids = append(ids, other.ID)
		}
	}
	return ids
}

// neededUntilCaughtUp counts the partitions that would have too few in-sync replicas without the
// broker, and have a replica that is catching up on a running one.
func neededUntilCaughtUp(img *metadata.Image, id kafka.BrokerID, running []kafka.BrokerID) (count int) {
	for topic, p := range img.Partitions() {
		catchesUp := func(other kafka.BrokerID) bool { return lags(p, other) }
		if p.Leader != kafka.NoLeader && slices.ContainsFunc(running, catchesUp) && img.Needs(topic, p, id) {
			count++
		}
	}
	return count
}
