package nodes

import (
	"testing"

	"chronik/internal/testing/nodetest"
)

// A second region reads the offsets from the backup, as a restore does.
func TestPromoteStreamsGroup(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r := newRegions(t)
		r.fillQueue(t)
		nodetest.RunStreams(t, r.a, 3)
		r.follow()
		nodetest.AwaitStreamsOffset(t, r.b, 3)
		r.promote()
		nodetest.RunStreams(t, r.b, 4)
	})
}
