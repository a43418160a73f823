package group

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// idleRig has one shard, and the compacted topics t and u, whose idle limit is two hours.
type idleRig struct {
	*serviceRig
	t *testing.T
}

func newIdleRig(t *testing.T, maxIdle time.Duration) idleRig {
	r := newServiceRig(t)
	r.edit = func(c *config.Config) {
		c.GroupMaxIdle = maxIdle
		c.OffsetsRetention = time.Hour
		c.OffsetsTopicPartitions = 1
	}
	for _, name := range []string{"t", "u"} {
		topic := metadata.CreateTopic{Name: name, ID: kafka.NewTopicID(), Partitions: 1, ReplicationFactor: 1,
			Config: map[string]string{"cleanup.policy": "compact", "retention.ms": "3600000"}}
		if made := r.store.CreateTopics(t.Context(), []metadata.CreateTopic{topic}, false); made[0].Err != nil {
			t.Fatal(made[0].Err)
		}
	}
	r.startAgain()
	return idleRig{r, t}
}

// runTimes lets a group with an offset in the topic have a member, a number of times.
func (r idleRig) runTimes(group, topic string, times int) {
	commit := commitBy(group, careless, 0)
	commit.Topics[0].Name = topic
	await(r.t, r.Commit(commit))
	for range times {
		await(r.t, r.ConsumerHeartbeat(consumerBeat(group, "m", epochJoin)))
		await(r.t, r.ConsumerHeartbeat(consumerBeat(group, "m", epochLeave)))
	}
}

func (r idleRig) keepsOffsets(group string) bool {
	return len(await(r.t, r.Fetch(group, nil, -1, nil))) > 0
}

func TestThrowAwayGroupsExpireAndOthersStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const thrownAway = 300
		r := newIdleRig(t, 0)
		r.runTimes("monthly", "t", 2)
		r.runTimes("once", "u", 1)
		for i := range thrownAway {
			r.runTimes(fmt.Sprint("cache-", i), "t", 1)
		}
		for range 2 {
			time.Sleep(3 * time.Hour)
			if !r.keepsOffsets("monthly") || !r.keepsOffsets("once") {
				t.Fatalf("monthly has offsets: %t; once: %t", r.keepsOffsets("monthly"), r.keepsOffsets("once"))
			}
			for i := range thrownAway {
				if has := r.keepsOffsets(fmt.Sprint("cache-", i)); has != (i >= thrownAway-100) {
					t.Fatalf("throw-away group %d has offsets: %t", i, has)
				}
			}
			r.startAgain()
		}
		r.budget.Add(0, r.budget.Percent(50))
		if time.Sleep(time.Hour); r.keepsOffsets("monthly") {
			t.Error("an idle group stays although memory is short")
		}
	})
}

func TestChosenIdleLimitSparesNoGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newIdleRig(t, time.Hour)
		r.runTimes("monthly", "t", 2)
		if time.Sleep(2 * time.Hour); r.keepsOffsets("monthly") {
			t.Error("the group has outlasted group.max.idle.ms")
		}
	})
}
