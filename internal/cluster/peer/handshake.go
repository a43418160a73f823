package peer

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/crc32c"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
)

// Versions of the protocol. Both nodes use the highest one that both support.
const (
	versionMin = 1
	versionMax = 1
)

const (
	magic        = "CHPR"
	anyBroker    = kafka.BrokerID(-1) // stands for the expected broker if the dialling node does not know its ID
	handshakeMax = 2 << 10            // size limit of a hello or welcome in bytes, without its header
	stringMax    = 255                // size limit of a cluster ID or an address, in bytes
	textMax      = 1000               // size limit of a refusal's text, in bytes

	refusedTwin = 2 // in a welcome; older releases take it for any refusal

	tlsHandshake, tlsMajor = 22, 3 // the first bytes of a TLS connection
)

// hello is the dialling node's message.
type hello struct {
	versionMin, versionMax byte
	kind                   Kind
	expected               kafka.BrokerID
	identity               Identity
	places                 places
	apart                  bool // the receiver has refused the sender as a twin while that had a controller
}

// welcome is the accepting node's response.
type welcome struct {
	version  byte
	refused  bool
	twin     bool // the reason is that another process has the dialling node's identity
	identity Identity
	text     string // the reason, if the connection is refused
}

// RefusedError is returned if a peer refused this node, or is not the intended one.
type RefusedError struct {
	By   Identity
	Text string
	twin bool // as in welcome
}

func (e *RefusedError) Error() string {
	if e.By.Incarnation == [16]byte{} { // the peer does not identify itself to strangers
		return fmt.Sprintf("refused by %s: %s", e.By.Address, e.Text)
	}
	return fmt.Sprintf("refused by %s: %s", e.By, e.Text)
}

func (h hello) encode() []byte {
	b := []byte{h.versionMin, h.versionMax, byte(h.kind)}
	b = binary.LittleEndian.AppendUint32(b, uint32(h.expected))
	b = h.identity.appendRelease(h.identity.appendTo(b))
	if h.places != "" || h.apart {
		b = append(append(b, byte(len(h.places)/placeBytes)), h.places...)
	}
	if h.apart {
		b = append(b, 1)
	}
	return sealed(b)
}

func (w welcome) encode() []byte {
	refused := byte(0)
	if w.refused {
		refused = 1
	}
	if w.twin {
		refused = refusedTwin
	}
	b := w.identity.appendTo([]byte{w.version, refused})
	text := w.text[:min(len(w.text), textMax)]
	b = binary.LittleEndian.AppendUint16(b, uint16(len(text)))
	return sealed(w.identity.appendRelease(append(b, text...)))
}

func (id Identity) appendTo(b []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(id.Broker))
	b = append(b, id.Directory[:]...)
	b = append(b, id.Incarnation[:]...)
	for _, s := range []string{id.ClusterID, id.Address} {
		b = append(b, byte(len(s)))
		b = append(b, s...)
	}
	return b
}

// appendRelease appends the sender's release to a message. Releases of level 0 ignore these fields.
func (id Identity) appendRelease(b []byte) []byte {
	b = append(b, byte(id.Release.Lowest), byte(id.Release.Highest), byte(id.Level))
	name := id.Release.Name[:min(len(id.Release.Name), stringMax)]
	return append(append(b, byte(len(name))), name...)
}

// sealed prepends magic, length and CRC to a message.
func sealed(message []byte) []byte {
	b := append(make([]byte, 0, 12+len(message)), magic...)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(message)))
	b = binary.LittleEndian.AppendUint32(b, crc32c.Sum(message))
	return append(b, message...)
}

var errNotPeer = errors.New("the remote side does not speak chronik's node protocol")

// readSealed reads a message written by sealed, and nothing beyond it.
func readSealed(r io.Reader) ([]byte, error) {
	var head [12]byte
	if _, err := io.ReadFull(r, head[:4]); err != nil {
		return nil, err
	}
	if string(head[:4]) != magic {
		if head[0] == tlsHandshake && head[1] == tlsMajor {
			return nil, errOnlyTLS
		}
		return nil, errNotPeer
	}
	if _, err := io.ReadFull(r, head[4:]); err != nil {
		return nil, unexpected(err)
	}
	length := binary.LittleEndian.Uint32(head[4:])
	if length > handshakeMax {
		return nil, fmt.Errorf("handshake of %d bytes exceeds the limit of %d", length, handshakeMax)
	}
	message := make([]byte, length)
	if _, err := io.ReadFull(r, message); err != nil {
		return nil, unexpected(err)
	}
	if crc32c.Sum(message) != binary.LittleEndian.Uint32(head[8:]) {
		return nil, errors.New("checksum mismatch in the handshake")
	}
	return message, nil
}

func readIdentity(c *cursor.Cursor) Identity {
	id := Identity{Broker: kafka.BrokerID(c.Int32()), Directory: c.ID(), Incarnation: c.ID()}
	id.ClusterID, id.Address = readString(c), readString(c)
	return id
}

func readString(c *cursor.Cursor) string { return string(c.Bytes(int(c.Uint8()))) }

// readRelease reads what appendRelease appended, if present.
func (id *Identity) readRelease(c *cursor.Cursor) {
	if c.Len() == 0 {
		return
	}
	id.Release.Lowest, id.Release.Highest = compat.Level(c.Uint8()), compat.Level(c.Uint8())
	id.Level, id.Release.Name = compat.Level(c.Uint8()), readString(c)
}

var errShort = errors.New("truncated handshake")

func decodeHello(message []byte) (hello, error) {
	c := cursor.LittleEndian(message)
	h := hello{versionMin: c.Uint8(), versionMax: c.Uint8(), kind: Kind(c.Uint8()), expected: kafka.BrokerID(c.Int32())}
	h.identity = readIdentity(&c)
	h.identity.readRelease(&c)
	if c.Err() != nil {
		return hello{}, errShort
	}
	h.places = places(c.Bytes(placeBytes * int(c.Uint8()))) // empty from older releases
	h.apart = c.Uint8() == 1
	return h, nil
}

func decodeWelcome(message []byte) (welcome, error) {
	c := cursor.LittleEndian(message)
	version, refused := c.Uint8(), c.Uint8()
	w := welcome{version: version, refused: refused != 0, twin: refused == refusedTwin}
	w.identity = readIdentity(&c)
	w.text = string(c.Bytes(int(c.Uint16())))
	w.identity.readRelease(&c)
	if c.Err() != nil {
		return welcome{}, errShort
	}
	return w, nil
}

// sameCluster reports whether two nodes may connect: they are in the same cluster, or at least one
// is in none.
func sameCluster(a, b string) bool { return a == "" || b == "" || a == b }

// objection returns why this node, self, refuses the sender of the hello; "" if it has no
// objection.
func (h hello) objection(self Identity, servesData bool) string {
	from := h.identity
	switch {
	case h.versionMin > versionMax || h.versionMax < versionMin:
		return fmt.Sprintf("unsupported versions %d to %d of the node protocol, want %d to %d: upgrade the older node",
			h.versionMin, h.versionMax, versionMin, versionMax)
	case h.expected != anyBroker && h.expected != self.Broker:
		return fmt.Sprintf("this is broker %d, not broker %d: one of them is configured with the address %s of the other",
			self.Broker, h.expected, self.Address)
	case from.Broker < 0:
		return fmt.Sprintf("invalid broker ID %d", from.Broker)
	case from.Broker == self.Broker && from.Incarnation != self.Incarnation:
		return fmt.Sprintf("broker ID %d is used by two nodes, at %s and at %s: give one of them another node.id",
			self.Broker, self.Address, from.Address)
	case !sameCluster(from.ClusterID, self.ClusterID):
		return otherCluster(self, from)
	case levels(self, from) != "":
		return levels(self, from)
	case h.kind == Control || h.kind == Lifeline:
		return ""
	case !h.kind.data():
		return fmt.Sprintf("unknown connection type %s", h.kind)
	case from.ClusterID == "" || self.ClusterID == "":
		return fmt.Sprintf("a %s connection requires both nodes in the same cluster, but broker %d is in %q and broker %d in %q",
			h.kind, from.Broker, from.ClusterID, self.Broker, self.ClusterID)
	case !servesData:
		return fmt.Sprintf("broker %d is not ready for replication", self.Broker)
	}
	return ""
}

// levels returns why two nodes must not connect: one node's release does not support the level of
// the other node's cluster. It returns "" if the levels are compatible.
func levels(a, b Identity) string {
	member, other := a, b
	switch {
	case !b.Release.RunsAt(a.Level):
	case !a.Release.RunsAt(b.Level):
		member, other = b, a
	default:
		return ""
	}
	return fmt.Sprintf("broker %d at %s runs %s, which cannot be part of a cluster at level %d: install the release of broker %d there, %s",
		other.Broker, other.Address, other.Release, member.Level, member.Broker, member.Release)
}

// introduce performs the dialling side of the handshake. The error is a *RefusedError if a chronik
// node responded.
func introduce(conn net.Conn, h hello) (Identity, error) {
	h.versionMin, h.versionMax = versionMin, versionMax
	self, expected := h.identity, h.expected
	if _, err := conn.Write(h.encode()); err != nil {
		return Identity{}, err
	}
	message, err := readSealed(conn)
	if err != nil {
		return Identity{}, err
	}
	w, err := decodeWelcome(message)
	if err != nil {
		return Identity{}, err
	}
	switch {
	case w.refused:
		return w.identity, &RefusedError{By: w.identity, Text: w.text, twin: w.twin}
	case w.version < versionMin || w.version > versionMax:
		return w.identity, &RefusedError{By: w.identity, Text: fmt.Sprintf("unsupported version %d of the node protocol", w.version)}
	case expected != anyBroker && w.identity.Broker != expected:
		return w.identity, &RefusedError{By: w.identity, Text: fmt.Sprintf("expected broker %d at this address", expected)}
	case !sameCluster(self.ClusterID, w.identity.ClusterID):
		return w.identity, &RefusedError{By: w.identity, Text: otherCluster(self, w.identity)}
	case levels(self, w.identity) != "":
		return w.identity, &RefusedError{By: w.identity, Text: levels(self, w.identity)}
	}
	return w.identity, nil
}

// welcomePeer performs the accepting side of the handshake.
func (n *Node) welcomePeer(in incoming) (hello, Identity, error) {
	message, err := readSealed(in.hello)
	if err != nil {
		return hello{}, Identity{}, err
	}
	h, err := decodeHello(message)
	if err != nil {
		return hello{}, Identity{}, err
	}
	me := n.Self()
	objection := n.vet(in, h.identity.Broker)
	if objection != "" { // do not reveal this node's identity to a refused peer
		me = Identity{Broker: h.expected, Address: in.conn.LocalAddr().String()}
	} else {
		n.noteCaller(h)
		objection = cmp.Or(h.objection(me, n.data.Load() != nil), n.laneObjection(h.kind))
	}
	twin := false
	if objection == "" {
		objection, twin = n.twinObjection(h)
	}
	w := welcome{version: min(versionMax, h.versionMax), identity: me, refused: objection != "",
		twin: twin, text: objection}
	if _, err := in.conn.Write(w.encode()); err != nil {
		return h, me, err
	}
	if objection != "" {
		return h, me, &RefusedError{By: me, Text: objection}
	}
	return h, me, nil
}

// Identity identifies a node and its process in a handshake.
type Identity struct {
	Broker kafka.BrokerID
	// Directory is the random ID of the data directory. A wiped disk gets another one.
	Directory [16]byte
	// Incarnation is a random ID of the process.
	Incarnation [16]byte
	// ClusterID is the cluster's metadata.Lineage. It is empty until the node has formed or joined
	// a cluster.
	ClusterID string
	// Address is the host:port of the node's cluster port for its peers.
	Address string
	// Release is the node's release, Level the cluster's level as known to the node.
	Release compat.Release
	Level   compat.Level
}

// String is for log lines and error texts.
func (id Identity) String() string {
	return fmt.Sprintf("broker %d (process %s) at %s", id.Broker, hex.EncodeToString(id.Incarnation[:4]), id.Address)
}

// SameProcess reports whether id and other identify the same process.
func (id Identity) SameProcess(other Identity) bool {
	return id.Broker == other.Broker && id.Directory == other.Directory && id.Incarnation == other.Incarnation
}

// Kind is the purpose of a connection.
type Kind byte

// The kinds of connections.
const (
	Control Kind = 1 // calls, notifications, pings
	Hot     Kind = 2 // replication of new records
	CatchUp Kind = 3 // replication to replicas that are far behind

	// The same for partitions whose records take another way than the network; from level 12 on.
	RelayedHot     Kind = 4
	RelayedCatchUp Kind = 5

	Lifeline Kind = 6 // carries nothing; its end shows that the process has ended
)

// Lanes are Hot, and the kinds of up to three more connections for that purpose; from level 15 on.
// Each has a kind of its own, so that pings can tell them apart.
var Lanes = [...]Kind{Hot, 7, 8, 9}

// Purpose returns Hot for each of the Lanes, and otherwise k.
func (k Kind) Purpose() Kind {
	if slices.Contains(Lanes[:], k) {
		return Hot
	}
	return k
}

// DataKind returns the kind of a connection for replication.
func DataKind(catchUp, relayed bool) Kind {
	k := Hot
	if relayed {
		k = RelayedHot
	}
	if catchUp {
		k++
	}
	return k
}

// CatchesUp reports whether k is CatchUp or RelayedCatchUp.
func (k Kind) CatchesUp() bool { return k == CatchUp || k == RelayedCatchUp }

// Relayed reports whether k is RelayedHot or RelayedCatchUp.
func (k Kind) Relayed() bool { return k == RelayedHot || k == RelayedCatchUp }

func (k Kind) String() string {
	switch k.Purpose() {
	case Control:
		return "control"
	case Hot:
		return "hot"
	case CatchUp:
		return "catch-up"
	case RelayedHot:
		return "relayed hot"
	case RelayedCatchUp:
		return "relayed catch-up"
	case Lifeline:
		return "lifeline"
	}
	return fmt.Sprintf("kind %d", byte(k))
}

func (k Kind) data() bool { return Hot <= k && k.Purpose() <= RelayedCatchUp }
