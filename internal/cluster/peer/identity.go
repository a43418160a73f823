package peer

import (
	"encoding/hex"
	"fmt"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// Identity identifies a node and its process in a handshake.
type Identity struct {
	Broker kafka.BrokerID
	// Directory is the random ID of the data directory. A wiped disk gets another one.
	Directory [16]byte
	// Incarnation is a random ID of the process.
	Incarnation [16]byte
	// ClusterID is empty until the node has formed or joined a cluster.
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
	CatchUp Kind = 3 // replication of replicas that lag far
)

func (k Kind) String() string {
	switch k {
	case Control:
		return "control"
	case Hot:
		return "hot"
	case CatchUp:
		return "catch-up"
	}
	return fmt.Sprintf("kind %d", byte(k))
}

func (k Kind) data() bool { return k == Hot || k == CatchUp }
