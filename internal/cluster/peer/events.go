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

// Proof reports whether the event proves that the process of Identity died.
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
	// Ended is when this node noticed the end of the last connection, or LastHeard if it gave the
	// connection up for silence; zero if none has ended.
	Ended time.Time
	// Err is the error of the last attempt to connect; nil while connected.
	Err error
}
