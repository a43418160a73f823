package peer

import (
	"time"

	"chronik/internal/base/kafka"
)

// EventKind says how the control connection to a peer changed.
type EventKind byte

// The kinds of events.
const (
	Up   EventKind = 1 // connected, handshake complete
	Down EventKind = 2 // disconnected, or the reason has become known
)

// Event is a change of the control connection to a peer. One failure may cause several events: Down
// when the connection ends, and Down again if the redial proves that the peer died.
//
// The proof makes failover fast. A lost connection alone means little: the peer may be alive behind
// a broken network, so the controller must wait 2 s for its lease to end. But after a crash, the
// peer's machine refuses the redial within a round trip, or a new process answers. Then the old
// process can no longer serve, and is fenced at once.
type Event struct {
	Kind   EventKind
	Broker kafka.BrokerID
	// Identity is the connected process (Up), or the last one (Down).
	Identity Identity
	// Refused means that the redial was refused, so nothing listens there. This proves that the
	// process of Identity died.
	Refused bool
	// Replaced is set if another process responded to the redial. This proves that the process of
	// Identity died. Up follows.
	Replaced *Identity
}

// Proof reports whether the event proves that the peer's process, e.Identity, has died.
func (e Event) Proof() bool { return e.Kind == Down && (e.Refused || e.Replaced != nil) }

// Status is the state of a peer.
type Status struct {
	Address   string
	Connected bool
	// Identity is the connected process, or the last one; its Incarnation is zero if there was
	// none.
	Identity Identity
	// Refused means that the redial was refused, so the process of Identity is dead.
	Refused bool
	// Left means that the process of Identity has announced its shutdown.
	Left bool
	// LastHeard is the time of the last data from the peer; zero if there was none.
	LastHeard time.Time
	// Ended is when the last connection ended; zero if none has. For a connection that was closed
	// because the peer was silent, it is the time of the peer's last data.
	Ended time.Time
	// Err is the error of the last attempt to connect; nil while connected.
	Err error
}
