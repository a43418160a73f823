package formation

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/controller/inbox"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// VoterAddress is a configured voter of a new cluster.
type VoterAddress struct {
	ID      kafka.BrokerID
	Address string // host:port for other nodes
}

// Log is the metadata WAL of a node whose controller is not open yet.
type Log interface {
	// Read returns the stored metadata, nil if there are none. joining means that an earlier
	// process began to join a cluster.
	Read() (img *metadata.Image, joining bool, err error)
	// Write stores the first state of a cluster durably. It fails if there are metadata already.
	Write(formation *pb.ClusterFormed) error
}

// Options of [Bootstrap].
type Options struct {
	Transport *transport.Transport
	Log       Log
	// ClusterID is stored in the data directory; empty if the directory has never belonged to a
	// cluster.
	ClusterID string
	// Voters must be the same list on all nodes. A node that is not in the list never forms a
	// cluster; it only joins one.
	Voters []VoterAddress
	// FirstUser is the first user of a new cluster; nil for none. If any voter has a first user,
	// the node that forms the cluster must have one.
	FirstUser *FirstUser
	// Join is the address of any member.
	Join string
	// ExpectedBy is peer.Node.ExpectedBy. If it is nil, a node without configured peers forms its
	// cluster at once.
	ExpectedBy func() []peer.Identity
	// SetClusterID stores the cluster ID durably in the data directory. It is called after the
	// metadata are written and before this node votes. So a directory that has a cluster ID but no
	// metadata is known to have lost them.
	SetClusterID func(id string) error
	Clock        clock.Clock
	Logger       *slog.Logger
}

// Start is the result of Bootstrap, for controller.Open.
type Start struct {
	Join bool // this node has no metadata yet, and will receive them from other nodes
	// ClusterID is the ID of the cluster to join. Metadata of any other cluster are refused.
	ClusterID string
}

// Bootstrap determines which cluster this node belongs to. Call it before controller.Open. While it
// waits for other nodes, Bootstrap logs their names; if ctx ends, the error names them, too.
//
//   - A node with metadata belongs to the cluster of these metadata.
//   - A node without configured peers forms a cluster of one node (in controller.Open), unless a
//     running cluster expects it ([ErrExpected]).
//   - An empty node that finds a member joins its cluster. If the cluster was formed with this data
//     directory as a voter, the node becomes that voter; it has never voted.
//   - An empty voter forms the cluster only if it has the lowest ID and all others answer that they
//     are empty and have the same list. The others write the formation (the first snapshot) first,
//     the lowest voter last.
//
// A majority of empty voters is not enough. Suppose that two of three disks are replaced while the
// third node is down: the two empty nodes would form a second cluster, without the data.
// decision-forming-a-cluster.md explains why one list never leads to two clusters.
func Bootstrap(ctx context.Context, o Options) (Start, error) {
	o.Clock = cmp.Or[clock.Clock](o.Clock, clock.System{})
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.Voters = slices.SortedFunc(slices.Values(o.Voters), func(a, b VoterAddress) int { return cmp.Compare(a.ID, b.ID) })
	b := newBootstrap(o)
	addresses := map[kafka.BrokerID]string{}
	for _, v := range o.Voters {
		addresses[v.ID] = v.Address
	}
	o.Transport.Begin(b, o.Join, addresses)
	end := sync.OnceFunc(b.end)
	defer end()
	if o.ClusterID != "" {
		o.Transport.SetClusterID(o.ClusterID)
		return Start{}, nil
	}
	img, joining, err := o.Log.Read()
	switch {
	case err != nil:
		return Start{}, err
	case img != nil: // an earlier process ended before it stored the cluster ID
		return Start{}, b.belong(string(img.Lineage()))
	}
	b.mustJoin = joining
	if len(b.targets) == 0 {
		if b.mustJoin {
			return Start{}, fmt.Errorf("this node stopped while joining a cluster and has no metadata: set cluster.join to the address of a member, " +
				"or move its data directory aside")
		}
		end() // nodes that want to join get their answer at once, and ask again
		return Start{}, o.listen(ctx)
	}
	return b.run(ctx)
}

// target is a node to contact.
type target struct {
	id      kafka.BrokerID // NoLeader if any broker may answer
	address string
}

func (t target) String() string {
	if t.id == kafka.NoLeader {
		return t.address
	}
	return fmt.Sprintf("broker %d at %s", t.id, t.address)
}

// voterList returns the list in the form in which nodes compare it.
func voterList(voters []VoterAddress) string {
	return strings.Join(lists.Map(voters, func(v VoterAddress) string { return fmt.Sprintf("%d@%s", v.ID, v.Address) }), ",")
}

func newBootstrap(o Options) *bootstrap {
	self := o.Transport.Self()
	b := &bootstrap{
		o:     o,
		inbox: inbox.New(),
		over:  make(chan struct{}),
		self:  metadata.Voter{ID: self.Broker, Directory: self.Directory, Address: self.Address},
		list:  voterList(o.Voters),
		asked: map[kafka.BrokerID][16]byte{},
	}
	for i, v := range o.Voters {
		if v.ID == self.Broker {
			b.voter = true
			// A sole voter with cluster.join does not form a cluster: no other voter could confirm
			// that none exists yet.
			b.lowest = i == 0 && (len(o.Voters) > 1 || o.Join == "")
			b.self.Address = v.Address
			continue
		}
		b.targets = append(b.targets, target{v.ID, v.Address})
	}
	if o.Join != "" {
		b.targets = append(b.targets, target{kafka.NoLeader, o.Join})
	}
	return b
}

const (
	// answerTimeout limits the wait for one node's answer. It doubles after each round with a
	// timeout, up to answerMax.
	answerTimeout = time.Second
	answerMax     = 8 * time.Second
	roundSoon     = 5 * time.Millisecond  // delay of the next round after another node has changed its state
	roundMin      = 25 * time.Millisecond // first delay between two rounds; it doubles up to roundMax
	roundMax      = 400 * time.Millisecond
	waitingLog    = 3 * time.Second // time between two equal log lines
	waitingWarn   = 3 * time.Second // time after which the wait is logged as a warning
)
