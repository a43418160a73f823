package rebalance

import (
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
)

// Disabled is the reason that [Balancer.Postponed] gives for moves that wait until an operator
// enables rebalancing.
const Disabled = "rebalance.enable is false"

// postponed holds the reasons why moves cannot start now; a reason is "" if the moves can start.
type postponed struct {
	c        Cluster
	disabled bool   // rebalance.enable is false
	drains   string // the reason for moves off a draining broker
	relief   string // the reason for moves off a full disk
	others   string // the reason for moves that spread the load
}

// Postponed returns a function that explains why a move of a plan for the cluster cannot start now,
// or returns "" if the move can start. Replicas of lost and removed brokers are replaced at once,
// because replacing them is what ends a degraded state.
func (b *Balancer) Postponed(c Cluster) func(Move) string {
	cfg := b.o.Config.Load()
	p := postponed{c: c, disabled: !cfg.Rebalance}
	if p.drains = fragile(c); p.drains == "" {
		p.drains = demotedBroker(c)
	}
	if p.relief = p.drains; p.relief == "" {
		p.relief = b.unsettled(c, cfg)
	}
	if p.others = p.relief; p.others == "" {
		p.others = outOfSync(c)
	}
	return p.why
}

func (p *postponed) why(m Move) string {
	img := p.c.Image
	removed, lost, drains, full := false, false, false, false
	for _, id := range m.From {
		if !slices.Contains(m.To, id) {
			removed = removed || img.Broker(id) == nil
			lost = lost || p.c.Lost[id]
			drains = drains || img.Draining(id)
			full = full || p.c.full(id)
		}
	}
	part := img.Partition(m.Partition)
	moving := part != nil && part.Reassignment != nil // a move to a dead broker must not stall a drain
	switch {
	case removed: // replace the replicas of a broker that an operator removed at once
		return ""
	case p.disabled && !drains && !moving:
		return Disabled
	case lost:
		return ""
	case m.Goal == Evacuate:
		return p.drains
	case full:
		return p.relief
	}
	return p.others
}

// fragile returns a reason to postpone moves if one more failure would block producers; ""
// otherwise. That is the case if a partition has no in-sync replica to spare, while another of its
// replicas is out of sync. Copies would slow down that replica's recovery.
func fragile(c Cluster) string {
	img := c.Image
	for topic, p := range img.Partitions() {
		isr, replicas := p.Settled(p.ISR), p.Settled(p.Replicas)
		if p.Leader == kafka.NoLeader && len(isr) < len(replicas) {
			if back := slices.DeleteFunc(complete(p), c.leaves); len(back) > 0 {
				return fmt.Sprintf("%s/%d has no leader: broker %d must return first", topic.Name, p.Index, back[0])
			}
			// No broker that stays in the cluster has all committed records. Waiting for this
			// partition would block other moves forever.
			continue
		}
		if len(isr) == len(replicas) || len(isr) > img.MinInsyncReplicas(topic, len(replicas)) {
			continue
		}
		for _, id := range replicas {
			if !slices.Contains(isr, id) && !c.leaves(id) && !c.full(id) {
				return fmt.Sprintf("%s/%d has only %d in-sync replicas: broker %d must return first", topic.Name, p.Index, len(isr), id)
			}
		}
	}
	return ""
}

// leaves reports whether a broker must have no replicas.
func (c *Cluster) leaves(id kafka.BrokerID) bool {
	return c.gone(id) || c.Image.Draining(id)
}

// serves reports whether a broker stays and is in good health.
func (c *Cluster) serves(b *metadata.Broker) bool {
	return !c.leaves(b.ID) && !b.Fenced && !b.InControlledShutdown && !b.Demoted
}

// takes reports whether new replicas may be placed on a broker.
func (c *Cluster) takes(b *metadata.Broker) bool {
	return c.serves(b) && !c.Image.Cordoned(b.ID) && !c.Image.Emptied(b.ID)
}

// gone reports whether a broker is lost or was removed.
func (c *Cluster) gone(id kafka.BrokerID) bool {
	return c.Lost[id] || c.Image.Broker(id) == nil
}

// full reports whether the broker's full disk keeps its replicas out of the in-sync sets. Only
// moves can end that state.
func (c *Cluster) full(id kafka.BrokerID) bool {
	b, disk := c.Image.Broker(id), c.Disks[id]
	return b != nil && b.Demoted && disk.Used > disk.Capacity/100*diskTargetPercent
}

func demotedBroker(c Cluster) string {
	for b := range c.Image.Brokers() {
		if b.Demoted && !c.leaves(b.ID) && !c.full(b.ID) {
			return fmt.Sprintf("broker %d is demoted (%s)", b.ID, b.Reason)
		}
	}
	return ""
}

// unsettled returns a reason to postpone moves if a broker is down or has only just returned; ""
// otherwise. So a rolling restart moves nothing. Lost and drained brokers are ignored.
func (b *Balancer) unsettled(c Cluster, cfg *config.Config) string {
	for broker := range c.Image.Brokers() {
		switch live := wall.Now(b.o.Clock).Sub(broker.Since); {
		case c.Lost[broker.ID] || drained(c.Image, broker.ID):
		case broker.Fenced || broker.InControlledShutdown:
			return fmt.Sprintf("broker %d is down", broker.ID)
		case live < cfg.RebalanceDelay:
			return fmt.Sprintf("broker %d has been live for %v of %v (rebalance.delay.ms)", broker.ID, live.Round(time.Second), cfg.RebalanceDelay)
		}
	}
	return ""
}

// drained reports whether a broker drains or was emptied, and has no replicas left.
func drained(img *metadata.Image, id kafka.BrokerID) bool {
	if !img.Draining(id) && !img.Emptied(id) {
		return false
	}
	for _, p := range img.Partitions() {
		if slices.Contains(p.Replicas, id) {
			return false
		}
	}
	return true
}

// outOfSync returns a reason to postpone moves if a replica is not in sync; "" otherwise. It
// ignores replicas that a reassignment adds, lost replicas that no broker can replace, and
// partitions without any complete replica.
func outOfSync(c Cluster) string {
	for topic, p := range c.Image.Partitions() {
		if len(p.ISR)+len(p.ELR) == 0 {
			continue
		}
		for _, id := range p.Settled(p.Replicas) {
			if !slices.Contains(p.ISR, id) && (!c.gone(id) || c.replaceable(p)) {
				return fmt.Sprintf("the replica of %s/%d on broker %d is not in sync", topic.Name, p.Index, id)
			}
		}
	}
	return ""
}
