//go:build integration

package controller

import (
	"math/rand/v2"

	"chronik/internal/base/kafka"
)

// disturb splits the network, cuts single links, or drops messages.
func (l *agentFleet) disturb(rng *rand.Rand) {
	size := len(l.machines)
	some := func() kafka.BrokerID { return kafka.BrokerID(1 + rng.IntN(size)) }
	switch rng.IntN(6) {
	case 0:
		l.net.cut[some()] = true
	case 1:
		a, b := some(), some()
		l.net.oneWay[[2]kafka.BrokerID{a, b}] = true
	case 2:
		a, b := some(), some()
		l.net.oneWay[[2]kafka.BrokerID{a, b}], l.net.oneWay[[2]kafka.BrokerID{b, a}] = true, true
	case 3:
		l.net.loss = 0.2
	default: // a connected minority
		order := rng.Perm(size)
		for i, a := range order {
			for j, b := range order {
				if (i < size/2) != (j < size/2) {
					l.net.oneWay[[2]kafka.BrokerID{kafka.BrokerID(a + 1), kafka.BrokerID(b + 1)}] = true
				}
			}
		}
	}
}
