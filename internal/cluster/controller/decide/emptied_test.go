package decide

import (
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// Broker 1 was emptied at offset 100, and broker 2 has the offsets 0 to 59.
func TestEmptiedLogWinsOnlyInItsOwnHistory(t *testing.T) {
	for _, level := range []compat.Level{compat.Suspects.Level - 1, compat.Newest} {
		for unclean, want := range map[bool]kafka.BrokerID{false: 1, true: 2} {
			o := newOutageWith(t, level, map[string]string{"min.insync.replicas": "1"})
			o.unsynced = false
			epoch := o.partition().LeaderEpoch
			if unclean {
				o.fence(3, 2, 1)
				o.back(2, kafka.NoLeaderEpoch, 0)
				if o.partition().Leader == kafka.NoLeader {
					o.force()
				}
				epoch = o.partition().LeaderEpoch
				o.fence(2)
			} else {
				o.fence(3, 2, 1)
			}
			o.back(2, epoch, 60)
			o.back(1, kafka.NoLeaderEpoch, 100)
			o.back(3, kafka.NoLeaderEpoch, 0)
			o.wantLeader(want)
		}
	}
}
