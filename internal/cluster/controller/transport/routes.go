package transport

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// RaftID derives a node's Raft ID from the random ID of its data directory. A node with a wiped
// disk therefore returns as another Raft member, and no Raft ID is reused.
//
// Raft relies on members remembering their votes and entries. If broker 2 came back empty under its
// old ID, it could vote twice in a term, or help to elect a leader that lacks an entry which only
// brokers 1 and 2 had stored.
func RaftID(directory [16]byte) uint64 {
	sum := sha256.Sum256(directory[:])
	id := binary.BigEndian.Uint64(sum[:8])
	// Avoid 0, which means no node, and the highest IDs, which Raft uses itself (LocalAppendThread,
	// LocalApplyThread).
	return max(1, id&^(1<<63))
}

// routes map Raft IDs to brokers and brokers to addresses. Peers learns each change under the same
// lock. Otherwise two changes could reach it in the other order, and it would go on dialling an
// address that the routes have given up, and so never correct.
type routes struct {
	broker    map[uint64]kafka.BrokerID // by Raft ID
	member    map[kafka.BrokerID]route
	override  map[kafka.BrokerID]string // configured addresses, which take precedence over registered ones
	learned   []learned                 // members that the image does not have, oldest first
	forwarded int                       // number of commands forwarded to an arbitrary member; rotates the first choice
}

// learned is a member that is missing from this node's image, and known only from its Raft
// messages. Suppose that broker 4 joined and became the leader while this node was down. Without a
// route back to broker 4, this node could never answer it, and so never receive the metadata that
// name it.
type learned struct {
	raftID  uint64
	broker  kafka.BrokerID
	address string
}

// learnedMax bounds the number of learned members. A node that does not know of its own removal
// keeps sending Raft messages, and is learned, too.
const learnedMax = 8

// route is the address in use for a broker. Its field image is the broker's address in the metadata
// when the route was set, so that a newly registered address is noticed.
type route struct {
	address, image string
}

// Follow connects to the brokers and voters of the image, each at its configured address, or else
// at its registered one. It does not block.
//
// A registration replaces a configured address only if it is newer than this process's own. Earlier
// ones are history, which a starting node replays or catches up with. They may name addresses that
// are long gone, or those of the cluster that this one was copied from. Such an address counts once
// the broker has answered there (leftovers.go).
func (t *Transport) Follow(img *metadata.Image) {
	members := map[kafka.BrokerID]string{}
	broker := map[uint64]kafka.BrokerID{}
	for _, v := range img.Voters() {
		members[v.ID] = v.Address
		broker[RaftID(v.Directory)] = v.ID
	}
	own := img.Broker(t.self.Broker)
	registered := own != nil && own.Incarnation == t.self.Incarnation
	recent := map[kafka.BrokerID]bool{}
	for b := range img.Brokers() {
		recent[b.ID] = registered && b.Epoch > own.Epoch
		if b.ClusterAddress != "" || members[b.ID] == "" {
			members[b.ID] = b.ClusterAddress
		}
		broker[RaftID(b.Directory)] = b.ID
	}
	if img.Lineage().Recoveries() > 0 {
		t.forgetLost(img)
	}
	t.route(members, broker, recent)
	t.o.Peers.SetVoters(t.expectedVoters(img, members))
	t.o.Peers.SetLevel(img.Level())
	if id := string(img.Lineage()); id != "" {
		t.o.Peers.SetClusterID(id)
	}
}

func (t *Transport) expectedVoters(img *metadata.Image, registered map[kafka.BrokerID]string) []peer.Voter {
	t.mu.Lock()
	defer t.mu.Unlock()
	return lists.Map(img.Voters(), func(v metadata.Voter) peer.Voter {
		return peer.Voter{ID: v.ID, Configured: t.mu.routes.override[v.ID], Registered: registered[v.ID]}
	})
}

// forgetLost drops the configured addresses of founding voters that are gone. After a recovery,
// cluster.voters still names their machines, while new nodes may have their IDs at other addresses.
func (t *Transport) forgetLost(img *metadata.Image) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &t.mu.routes
	for _, v := range img.Formation() {
		b := img.Broker(v.ID)
		if b != nil && b.Directory != v.Directory && v.Address != "" && r.override[v.ID] == v.Address {
			delete(r.override, v.ID)
			delete(r.member, v.ID)
		}
	}
}

// Join connects to the members of a cluster whose metadata this node has not received yet.
func (t *Transport) Join(members []metadata.Voter) {
	addresses, broker := map[kafka.BrokerID]string{}, map[uint64]kafka.BrokerID{}
	for _, m := range members {
		addresses[m.ID], broker[RaftID(m.Directory)] = m.Address, m.ID
	}
	t.route(addresses, broker, nil)
}

func (t *Transport) route(
	members map[kafka.BrokerID]string, broker map[uint64]kafka.BrokerID, recent map[kafka.BrokerID]bool,
) {
	set := map[kafka.BrokerID]string{}
	var remove []kafka.BrokerID
	t.mu.Lock()
	r := &t.mu.routes
	t.keepLearnedLocked(broker)
	for _, s := range r.learned {
		if members[s.broker] == "" {
			members[s.broker] = s.address
		}
	}
	next := map[kafka.BrokerID]route{}
	for id, address := range members {
		old, known := r.member[id]
		switch {
		case id == t.self.Broker || address == "":
			continue
		case known && old.image == address:
			next[id] = old
			continue
		case !known && r.override[id] != "":
			next[id] = route{address: r.override[id], image: address}
		case !recent[id] && r.override[id] != "":
			next[id] = route{address: old.address, image: address}
		default:
			next[id] = route{address: address, image: address}
		}
		set[id] = next[id].address
	}
	for id := range r.member {
		if _, stays := next[id]; !stays {
			remove = append(remove, id)
		}
	}
	r.member, r.broker = next, broker
	slices.Sort(remove)
	for _, id := range remove {
		t.o.Peers.RemovePeer(id)
	}
	for _, id := range slices.Sorted(maps.Keys(set)) {
		t.o.Peers.SetPeer(id, set[id])
	}
	t.mu.Unlock()
	t.compareAgain()
}

// keepLearnedLocked drops all learned members except the leader, which stays until the image
// includes it. The others are learned again from their next message.
func (t *Transport) keepLearnedLocked(known map[uint64]kafka.BrokerID) {
	leader := uint64(0)
	if c := t.mu.controller; c != nil {
		leader = c.Leader()
	}
	t.mu.routes.learned = slices.DeleteFunc(t.mu.routes.learned, func(s learned) bool {
		_, is := known[s.raftID]
		return is || s.raftID != leader
	})
}

// heard updates the routes after a message from a node. It corrects the broker's address to the one
// in the node's handshake, and learns members that the image does not have.
func (t *Transport) heard(from peer.Identity, as Sender) {
	raftID := RaftID(from.Directory)
	if as == SenderUnknown || from.Address == "" || from.Broker == t.self.Broker {
		return
	}
	t.mu.Lock()
	known, member := t.mu.routes.member[from.Broker]
	id, ok := t.brokerOfLocked(raftID)
	same := known.address == from.Address
	changed := false
	switch {
	case !same && t.o.Peers.Shuns(from):
	case ok:
		changed = member && !same && id == from.Broker
	case !member || same || as == SenderLeader:
		t.learnLocked(learned{raftID, from.Broker, from.Address})
		changed = !same
	}
	if changed {
		t.mu.routes.member[from.Broker] = route{address: from.Address, image: known.image}
		t.o.Peers.SetPeer(from.Broker, from.Address)
	}
	t.mu.Unlock()
	if changed {
		t.o.Logger.Info("cluster address of a broker changed", "broker", from.Broker, "address", from.Address, "previous", known.address)
	}
}

// IsStranger reports whether a process of a known broker is at an address that neither the metadata
// nor the configuration have. Either the broker has just moved, or the process belongs to a copy.
func (t *Transport) IsStranger(from peer.Identity) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.isStrangeLocked(from.Broker, from.Address)
}

// dialsStranger is like IsStranger, for the address in use.
func (t *Transport) dialsStranger(id kafka.BrokerID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.isStrangeLocked(id, t.mu.routes.member[id].address)
}

func (t *Transport) isStrangeLocked(id kafka.BrokerID, address string) bool {
	registered := t.mu.routes.member[id].image
	return registered != "" && address != registered && address != t.mu.routes.override[id] && address != t.mu.join
}

// Shun ends all contact with a process of a copy, and dials the broker's known address again.
func (t *Transport) Shun(process peer.Identity) {
	t.o.Peers.Shun(process)
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.mu.routes.member[process.Broker]; r.address == process.Address {
		r.address = cmp.Or(t.mu.routes.override[process.Broker], r.image)
		t.mu.routes.member[process.Broker] = r
		t.o.Peers.SetPeer(process.Broker, r.address)
	}
}

func (t *Transport) learnLocked(s learned) {
	r := &t.mu.routes
	if len(r.learned) >= learnedMax {
		r.learned = slices.Delete(r.learned, 0, 1)
	}
	r.learned = append(r.learned, s)
	if r.member == nil {
		r.member = map[kafka.BrokerID]route{}
	}
}

func (t *Transport) brokerOf(raftID uint64) (kafka.BrokerID, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.brokerOfLocked(raftID)
}

func (t *Transport) brokerOfLocked(raftID uint64) (kafka.BrokerID, bool) {
	if id, ok := t.mu.routes.broker[raftID]; ok {
		return id, true
	}
	for _, s := range t.mu.routes.learned {
		if s.raftID == raftID {
			return s.broker, true
		}
	}
	return kafka.NoLeader, false
}

// members returns the known brokers in ascending order, and the number of earlier calls, which lets
// callers rotate through the brokers.
func (t *Transport) members() ([]kafka.BrokerID, int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.mu.routes.forwarded
	t.mu.routes.forwarded = n%(1<<30) + 1
	return slices.Sorted(maps.Keys(t.mu.routes.member)), n
}

const (
	seekInterval = 2 * time.Second // time between two calls to the address in cluster.join
	seekTimeout  = 8 * time.Second // how long to wait for the answer
)

// seek looks for the other nodes at addresses that this node does not dial. If all nodes have new
// addresses, as recreated containers do, no node is reachable at its address in the metadata, but
// one is at the address in cluster.join. Nodes that are connected learn the other addresses from
// each other.
func (t *Transport) seek(ctx context.Context, c Receiver, join string) {
	for clock.Sleep(ctx, t.o.Clock, seekInterval) {
		if c.Leader() == raft.None {
			if member, found := t.memberAt(ctx, join); found && !t.isLeftover(ctx, c.Image(), member) {
				t.heard(member, SenderMember)
			}
		}
		for _, v := range t.outdated(c.Image()) { // also with a leader: two followers may miss each other
			if _, found := t.memberAt(ctx, v.Configured); found {
				continue
			}
			if member, found := t.memberAt(ctx, v.Registered); found && member.Broker == v.ID {
				t.heard(member, SenderMember)
			}
		}
	}
}

// memberAt returns the node of this cluster that answers at an address, which may be empty.
func (t *Transport) memberAt(ctx context.Context, address string) (member peer.Identity, found bool) {
	if address == "" {
		return peer.Identity{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, seekTimeout)
	defer cancel()
	member, _, err := t.Hello(ctx, address, &pb.Hello{})
	return member, err == nil && member.ClusterID != "" && member.ClusterID == t.o.Peers.Self().ClusterID
}

// outdated returns the voters that have moved, but whose entry in cluster.voters nobody has edited
// since the cluster was formed, while this node's own entry was edited.
//
// Suppose that the nodes at a, b and c move to x, y and z one after the other, and each gets only
// its own new address. The last one would dial a and b for ever, and the others c. A copy of the
// cluster has another list: all its entries are new, or all are the first ones.
func (t *Transport) outdated(img *metadata.Image) (voters []peer.Voter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	edited := false
	for _, first := range img.Formation() {
		configured, b := t.mu.routes.override[first.ID], img.Broker(first.ID)
		switch {
		case configured == "":
		case first.ID == t.self.Broker:
			edited = configured != first.Address
		case t.mu.routes.member[first.ID].address != configured: // it has been found
		case configured == first.Address && b != nil && b.ClusterAddress != configured:
			voters = append(voters, peer.Voter{ID: b.ID, Configured: configured, Registered: b.ClusterAddress})
		}
	}
	if !edited {
		return nil
	}
	return voters
}
