package decide

import (
	"errors"
	"strings"
	"testing"

	"chronik/internal/base/compat"
	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

func TestFlawedChangesAreReported(t *testing.T) {
	o := newOutage(t, compat.Newest, "commit")
	img := o.s.Image
	for topic, p := range img.Partitions() {
		other := without(p.Replicas, p.Leader)[0]
		for want, step := range map[string]func(*partitionChange){
			"the leader is not in the ISR": func(c *partitionChange) { c.next.ISR = without(p.ISR, p.Leader) },
			"is no replica":                func(c *partitionChange) { c.next.Replicas = without(p.Replicas, other) },
			"two replicas": func(c *partitionChange) {
				c.next.Replicas = append(p.Replicas[:1:1], p.Replicas...)
			},
			"no leader has proposed": func(c *partitionChange) {
				c.old = new(*p)
				c.old.ISR = without(p.ISR, other)
			},
			"is fenced": func(c *partitionChange) {
				c.next.Leader, c.next.Replicas, c.next.ISR = 99, []kafka.BrokerID{99}, []kafka.BrokerID{99}
			},
		} {
			c := change(topic, p, "a bug")
			step(c)
			var record *pb.Record
			caught := invariant.Catch(func() { record = c.record(img) })
			if len(caught) != 1 || !strings.Contains(caught[0].What, want) || record == nil {
				t.Errorf("want a record and %q, caught %v", want, caught)
			}
		}

		flawed := *p // from an older release
		flawed.ISR = without(p.ISR, p.Leader)
		c := change(topic, &flawed, "no bug")
		c.leave(other)
		c.record(img)

		forget := &pb.Record{Kind: &pb.Record_TierForgotten{TierForgotten: &pb.TierForgotten{TopicId: topic.ID[:]}}}
		var err error
		invariant.Catch(func() { err = State{Image: img}.assertDecision(Decision{Records: []*pb.Record{forget}}) })
		if !errors.Is(err, invariant.ErrBroken) {
			t.Errorf("the objects of a live topic may be forgotten: %v", err)
		}
		return
	}
	t.Fatal("no partition")
}
