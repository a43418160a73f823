package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/storage/reclaim"
)

// An early deletion (disk.full.retention.ms) reaches all replicas, so one replica's trouble
// justifies it only if producers would otherwise stop. This file says when that is so, and carries
// a full follower's request to its leader. The node with the disk in question makes the plan.
//
// Suppose that a partition has the replicas 1, 2 and 3, and min.insync.replicas=2. Disk 3 fills up.
// It leaves the ISR, and nothing is deleted. Then disk 2 fills up, or node 2 stops. Now the
// partition needs a full disk, which asks leader 1 to delete, however much room that one has.

// Disk is what is known of a broker's disk; see package space for the states. The zero value stands
// for one with room.
type Disk struct {
	Cramped   bool // it is short of space, and cannot free enough without a loss
	Full      bool // it is cramped, and nearly full
	Exhausted bool // it lives on its reserve
}

// room has what decides whether a partition depends on a disk. Its methods are pure.
type room struct {
	*metadata.Partition
	minInsync int  // as configured
	demotes   bool // a leader with a full disk hands over
	disk      func(kafka.BrokerID) Disk
	broker    func(kafka.BrokerID) *metadata.Broker
}

// dependsOn reports whether producers stop unless a replica gets space. Its disk is cramped, and
// full says whether it is also nearly full.
func (r room) dependsOn(id kafka.BrokerID, full bool) bool {
	if r.Leader == kafka.NoLeader {
		return false
	}
	hasRoom := func(other kafka.BrokerID) bool { return other != id && !r.disk(other).Cramped }
	// A replica with room may be away. It can return at any moment, and until a disk is full,
	// producers lose nothing by waiting. A node that is down counts as having room.
	if id == r.Leader && !slices.ContainsFunc(slices.Concat(r.ISR, r.Settled(r.Replicas)), hasRoom) {
		return true
	}
	return full && (r.mustLead(id) || r.neededInSync(id))
}

// writes reports whether an in-sync replica can go on taking records.
func (r room) writes(id kafka.BrokerID) bool {
	b := r.broker(id)
	return b != nil && !b.Fenced && !r.disk(id).Full
}

// mustLead reports whether a full replica leads, and no other will take its place.
func (r room) mustLead(id kafka.BrokerID) bool {
	succeeds := func(other kafka.BrokerID) bool {
		if other == id || !r.writes(other) {
			return false
		}
		b := r.broker(other)
		recovered := b.DiskFull() // its demotion ends as soon as another broker's begins
		return !b.InControlledShutdown && (!b.Demoted || recovered)
	}
	return id == r.Leader && (!r.demotes || !slices.ContainsFunc(r.ISR, succeeds))
}

// neededInSync reports whether the ISR is too small without a full replica. The targets of a move
// neither count nor are needed, as for min.insync.replicas itself.
func (r room) neededInSync(id kafka.BrokerID) bool {
	settled := r.Settled(r.Replicas)
	others := 0
	for _, other := range r.Settled(r.ISR) {
		if other != id && r.writes(other) {
			others++
		}
	}
	return slices.Contains(settled, id) && others < max(1, min(r.minInsync, len(settled)))
}

func (n *node) disk(id kafka.BrokerID) Disk {
	if n.disks == nil {
		return Disk{}
	}
	return n.disks(id)
}

// dependsOn reports whether a partition's producers stop unless a broker's disk gets space. Another
// broker is only considered at its request, which says that its disk is full.
func (p *Partition) dependsOn(m *metadata.Partition, id kafka.BrokerID) bool {
	if m == nil {
		return false
	}
	n, img := p.node, p.node.metadata.Image()
	r := room{
		Partition: m, minInsync: int(p.Config().MinInsyncReplicas), demotes: img.MayDemote(n.broker, !n.demotionOff),
		disk: n.disk, broker: img.Broker,
	}
	return r.dependsOn(id, id != n.broker || n.disk(id).Full)
}

// anyExhausted reports whether a running broker lives on its reserve. Each stores all metadata.
func (n *node) anyExhausted() bool {
	if n.disk(n.broker).Exhausted {
		return true
	}
	for b := range n.metadata.Image().Brokers() {
		if !b.Fenced && n.disk(b.ID).Exhausted {
			return true
		}
	}
	return false
}

func (p *Partition) applied() *metadata.Partition {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.meta
}

func (d deleter) Needed() bool { return d.p.dependsOn(d.p.applied(), d.p.node.broker) }

// askTimeout limits a follower's wait for its leader. The next plan asks again.
const askTimeout = 3 * time.Second

// Ask gets nothing from a leader whose release does not know the request. That one deletes by
// itself once all replicas are short of space.
func (d deleter) Ask(ctx context.Context, r reclaim.Request) kafka.Offset {
	p, n, m := d.p, d.p.node, d.p.applied()
	if m == nil || m.Leader == n.broker || n.peers == nil {
		return p.disk.LogStart()
	}
	if b := n.registered(m.Leader); b == nil || b.Fenced {
		return p.disk.LogStart()
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	below, err := spaceRPC.Call(ctx, n.peers, m.Leader, spaceRequest{leadership{p.id, m.LeaderEpoch}, r})
	if err != nil {
		n.log.Debug("cannot ask the leader to free space", "topic", p.topic, "partition", p.id.Partition, "error", err)
		return p.disk.LogStart()
	}
	return min(below, r.Below)
}

func (m *Manager) serveSpace(_ context.Context, from peer.Identity, q spaceRequest) (kafka.Offset, error) {
	p, err := m.Partition(q.id)
	if err != nil {
		return 0, err
	}
	p.mu.Lock()
	err = p.checkLeaderLocked(q.epoch)
	p.mu.Unlock()
	if err != nil {
		return 0, err
	}
	return p.disk.DeleteFor(from.Broker, q.Request)
}

// spaceRPC is described in internal/cluster/peer/format-peer.md.
var spaceRPC = peer.RPC[spaceRequest, kafka.Offset]{
	Method:   peer.FreeSpace,
	Request:  peer.Binary(spaceRequest.encode, decodeSpaceRequest),
	Response: peer.Binary(encodeOffset, decodeOffset),
}

type spaceRequest struct {
	leadership
	reclaim.Request
}

func (q spaceRequest) encode() []byte {
	b := slices.Clone(q.id.Topic[:])
	b = binary.LittleEndian.AppendUint32(b, uint32(q.id.Partition))
	b = binary.LittleEndian.AppendUint32(b, uint32(q.epoch))
	b = binary.LittleEndian.AppendUint64(b, uint64(q.Below))
	if q.DryRun {
		return append(b, 0)
	}
	return append(b, 1)
}

func decodeSpaceRequest(b []byte) (spaceRequest, error) {
	c := cursor.LittleEndian(b)
	q := spaceRequest{leadership: leadership{c.TopicPartition(), c.LeaderEpoch()}}
	q.Below = c.Offset()
	q.DryRun = c.Uint8() != 1
	if c.Done() != nil {
		return spaceRequest{}, errors.New("invalid request to free space")
	}
	return q, nil
}

func encodeOffset(o kafka.Offset) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(o)) }

func decodeOffset(b []byte) (kafka.Offset, error) {
	c := cursor.LittleEndian(b)
	o := c.Offset()
	return o, c.Done()
}
