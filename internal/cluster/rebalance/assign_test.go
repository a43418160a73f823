package rebalance

import (
	"testing"

	"chronik/internal/base/kafka"
)

// TestAssignBackToFullDisk: a replica that a move has not removed yet needs no space.
func TestAssignBackToFullDisk(t *testing.T) {
	c := parseCluster(t, `broker 1 disk=1000/990
		broker 2 disk=1000/100
		broker 3 disk=1000/900
		topic orders assignment=1 bytes=100 moving=0:2`)
	for to, unmet := range map[kafka.BrokerID]int{1: 0, 3: 1} {
		if plan := Assign(c, c.Image.Topic("orders").TopicPartition(0), []kafka.BrokerID{to}); len(plan.Unmet) != unmet {
			t.Errorf("to broker %d: %+v", to, plan.Unmet)
		}
	}
}
