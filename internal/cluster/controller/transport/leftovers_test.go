package transport

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/service"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// In these tests, this node is broker 1 at "one". Broker 3 is configured at "old", and its process
// 1 has registered at "new".

// resident is a process that answers at an address.
type resident struct {
	peer.Identity
	knowsOneAt string // its metadata have broker 1 there; empty while it starts
	epoch      kafka.BrokerEpoch
	hangs      bool
}

func processOf(id kafka.BrokerID, incarnation byte, address string) peer.Identity {
	return peer.Identity{Broker: id, Directory: [16]byte{byte(id)}, Incarnation: [16]byte{incarnation},
		ClusterID: "c", Address: address}
}

func threeAt(address string, incarnation byte, epoch kafka.BrokerEpoch) resident {
	return resident{Identity: processOf(3, incarnation, address), knowsOneAt: "one", epoch: epoch}
}

func (r resident) with(change func(*resident)) resident {
	change(&r)
	return r
}

// street is the network, as the Peers of broker 1.
type street struct {
	Peers
	residents sync.Map // by address
	dialled   sync.Map // addresses by broker
}

func (*street) Self() peer.Identity                               { return processOf(1, 2, "one") }
func (*street) Handle(peer.Method, peer.Handler)                  {}
func (*street) OnNotify(peer.Method, func(peer.Identity, []byte)) {}
func (*street) Watch(func(peer.Event))                            {}
func (*street) OnMove(func(peer.Identity))                        {}
func (*street) SetClusterID(string)                               {}
func (*street) SetLevel(compat.Level)                             {}
func (*street) SetVoters([]peer.Voter)                            {}
func (*street) Shuns(peer.Identity) bool                          { return false }
func (s *street) SetPeer(id kafka.BrokerID, address string)       { s.dialled.Store(id, address) }

func (s *street) CallAddress(
	ctx context.Context, address string, m peer.Method, _ []byte,
) (peer.Identity, []byte, error) {
	found, ok := s.residents.Load(address)
	if !ok {
		return peer.Identity{}, nil, peer.ErrNotSent
	}
	r := found.(resident)
	switch {
	case r.hangs:
		<-ctx.Done()
		return peer.Identity{}, nil, ctx.Err()
	case m == peer.OwnEpoch && r.epoch == 0: // an older release
		return r.Identity, nil, peer.ErrNotSent
	case m == peer.OwnEpoch:
		body, err := ownEpochRPC.Response.Encode(r.epoch)
		return r.Identity, body, err
	}
	answer := &pb.HelloAnswer{}
	if r.knowsOneAt != "" {
		answer.State = pb.HelloAnswer_MEMBER
		answer.Members = []*pb.Voter{{Id: 1, ClusterAddress: r.knowsOneAt}}
	}
	body, err := helloRPC.Response.Encode(answer)
	return r.Identity, body, err
}

// leader is the controller of broker 1.
type leader struct {
	Receiver
	image    atomic.Pointer[metadata.Image]
	received atomic.Int64
	deposed  atomic.Bool
}

func (l *leader) Image() *metadata.Image { return l.image.Load() }

func (l *leader) Execute(_ context.Context, c Command) Answer {
	if c.Vacant == "new" {
		return Answer{}
	}
	return Answer{Err: &UncheckedMove{From: l.Image().Broker(3), To: c.Command.(metadata.RegisterBroker)}}
}

func (l *leader) Leader() uint64 {
	if l.deposed.Load() {
		return 0
	}
	return RaftID([16]byte{1})
}

func (l *leader) Receive(peer.Identity, []byte) (Sender, error) {
	l.received.Add(1)
	return SenderMember, nil
}

type moveLab struct {
	*Transport
	street street
	leader leader
}

// startBeside starts broker 1, which has not registered yet, beside the given processes.
func startBeside(t *testing.T, residents map[string]resident) *moveLab {
	return startWith(t, "", map[kafka.BrokerID]string{1: "one", 3: "old"}, residents)
}

func startWith(t *testing.T, join string, voters map[kafka.BrokerID]string, residents map[string]resident) *moveLab {
	l := &moveLab{}
	for address, r := range residents {
		l.street.residents.Store(address, r)
	}
	l.Transport = New(Options{Peers: &l.street})
	l.Begin(nil, join, voters)
	l.leader.image.Store(metadata.Empty())
	l.register(processOf(1, 1, "one"))
	l.register(processOf(3, 1, "new"))
	l.Attach(&l.leader)
	t.Cleanup(service.Start(t.Context(), l.Run))
	return l
}

func (l *moveLab) register(p peer.Identity) {
	b := &metadata.Broker{ID: p.Broker, Incarnation: p.Incarnation, Directory: p.Directory, ClusterAddress: p.Address}
	record := &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: metadata.BrokerMessage(b)}}
	img := l.leader.Image()
	img, _ = img.Apply(img.Offset()+1, &pb.Entry{Term: 1, Records: []*pb.Record{record}})
	l.leader.image.Store(img)
	l.Follow(img)
}

func (l *moveLab) want(t *testing.T, dialled string, outdated bool) {
	t.Helper()
	time.Sleep(5 * time.Second)
	if got, _ := l.street.dialled.Load(kafka.BrokerID(3)); got != dialled || (l.Outdated()[3] == "new") != outdated {
		t.Fatalf("dials %v, outdated: %v; want %s, %v", got, l.Outdated(), dialled, outdated)
	}
}

// hears reports whether a Raft message of the process reaches the controller.
func (l *moveLab) hears(r resident) bool {
	before := l.leader.received.Load()
	l.deliver(r.Identity, nil)
	return l.leader.received.Load() > before
}

func TestWhichAddressWins(t *testing.T) {
	moved, leftover := threeAt("new", 1, 0), threeAt("old", 9, 0)
	for name, c := range map[string]struct {
		atOld, atNew resident
		wins         string
	}{
		"leftover":              {leftover, moved, "new"},
		"both have restarted":   {threeAt("old", 9, 1), threeAt("new", 2, 2), "new"},
		"older leftover":        {leftover, threeAt("new", 2, 2), "new"},
		"leftover's other disk": {leftover.with(func(r *resident) { r.Directory[1] = 1 }), moved, "new"},
		"old machine hangs":     {resident{hangs: true}, moved, "new"},
		"old address is reused": {resident{Identity: processOf(2, 1, "old")}, moved, "new"},

		"moved back meanwhile":   {threeAt("old", 9, 7), threeAt("new", 2, 2), "old"},
		"neither can tell":       {leftover, threeAt("new", 2, 0), "old"},
		"proxy, or another name": {moved, moved, "old"},
		"this node is in a copy": {leftover, moved.with(func(r *resident) { r.knowsOneAt = "original" }), "old"},
		"proxy for a dead node":  {leftover, resident{hangs: true}, "old"},
		"another broker":         {leftover, moved.with(func(r *resident) { r.Broker = 2 }), "old"},
		"another cluster":        {leftover, moved.with(func(r *resident) { r.ClusterID = "d" }), "old"},
		"another disk":           {leftover, moved.with(func(r *resident) { r.Directory[1] = 1 }), "old"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := startBeside(t, map[string]resident{"old": c.atOld, "new": c.atNew})
				l.want(t, c.wins, c.wins == "new")
				if c.wins == "old" && !l.hears(c.atOld) {
					t.Error("the messages from the configured address are dropped")
				}
			})
		})
	}
}

func TestLeftoverIsNotHeardWhileTheNodeStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		moved, leftover := threeAt("new", 2, 0), threeAt("old", 9, 0)
		unread := moved.with(func(r *resident) { r.knowsOneAt = "" })
		l := startBeside(t, map[string]resident{"old": leftover, "new": unread})
		l.want(t, "old", false)
		if l.hears(leftover) {
			t.Fatal("the leftover takes part in Raft")
		}
		l.street.residents.Store("new", moved)
		l.register(processOf(1, 2, "one")) // the metadata are current, so no epochs are needed
		l.want(t, "new", true)
	})
}

func TestNodeThatReturnsGetsItsPlaceBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startBeside(t, map[string]resident{"old": threeAt("old", 9, 1)})
		time.Sleep(time.Hour)
		l.want(t, "old", false)
		l.street.residents.Store("new", threeAt("new", 2, 2))
		l.want(t, "new", true)
		l.street.residents.Delete("new") // the warning outlasts a restart of the moved node
		time.Sleep(time.Hour)
		l.want(t, "new", true)
		l.register(processOf(3, 9, "old")) // it has moved back
		l.street.residents.Store("old", threeAt("old", 9, 3))
		l.want(t, "old", false)
	})
}

func TestLeftoverAtClusterJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startWith(t, "old", nil, map[string]resident{"old": threeAt("old", 9, 0), "new": threeAt("new", 1, 0)})
		l.leader.deposed.Store(true)
		l.want(t, "new", false)
		l.street.residents.Delete("new")
		l.want(t, "old", false)
	})
}

func TestRegistrationAtAnotherAddress(t *testing.T) {
	running := threeAt("new", 2, 0)
	for name, c := range map[string]struct {
		atNew resident
		disk  byte
		want  error
	}{
		"the node runs":           {running, 0, kafka.ErrDuplicateBrokerRegistration},
		"it runs on another disk": {running, 1, kafka.ErrDuplicateBrokerRegistration},
		"it starts":               {running.with(func(r *resident) { r.knowsOneAt = "" }), 0, kafka.ErrNotController},
		"it hangs":                {resident{hangs: true}, 0, nil},
		"its address is reused":   {running.with(func(r *resident) { r.Broker = 2 }), 0, nil},
		"a copy's node":           {running.with(func(r *resident) { r.knowsOneAt = "original" }), 0, nil},
		"only the name changes":   {threeAt("elsewhere", 9, 0), 0, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := startBeside(t, map[string]resident{"new": c.atNew})
				body, err := encodeCommand(Command{Command: metadata.RegisterBroker{
					ID: 3, Incarnation: [16]byte{9}, Directory: [16]byte{3, c.disk}, ClusterAddress: "elsewhere",
				}})
				if err != nil {
					t.Fatal(err)
				}
				answer, err := l.onForward(t.Context(), peer.Identity{}, body)
				if err != nil || !errors.Is(answer.Err, c.want) {
					t.Errorf("answer %v, error %v; want %v", answer.Err, err, c.want)
				}
			})
		})
	}
}
