package metadata

import "chronik/internal/base/kafka"

// ErasureSurveyor returns the node that answers for the copies of erased records that have no
// leader, such as packs. It cannot be the controller's node: during an election, all nodes would
// leave the answer to another one. This choice is a part of ErasureLayout.
func (img *Image) ErasureSurveyor() kafka.BrokerID {
	for b := range img.Brokers() {
		return b.ID
	}
	return kafka.NoLeader
}
