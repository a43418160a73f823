//go:build integration

package everyday

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A static member restarts with the same topics in another order, which needs no rebalance.
func staticMemberRestarts(l *lab) {
	c := l.start(1)
	c.run("topic create orders payments -p 2")
	join := func(instance string, topics ...string) (member *kgo.Client, generation int32) {
		member = c.client(kgo.ConsumerGroup("billing"), kgo.InstanceID(instance), kgo.ConsumeTopics(topics...),
			kgo.Balancers(kgo.RangeBalancer()))
		c.Eventually(instance+" joins", func(context.Context) error {
			if _, generation = member.GroupMetadata(); generation < 0 {
				return errors.New("it has no generation")
			}
			return nil
		})
		return member, generation
	}
	staying, _ := join("a", "orders", "payments")
	restarting, before := join("b", "orders", "payments")
	time.Sleep(5 * time.Second) // for the assignment
	restarting.Close()
	join("b", "payments", "orders")
	time.Sleep(10 * time.Second) // for the other member's heartbeats
	_, after := staying.GroupMetadata()
	l.harm("rebalances", int(after-before))
}
