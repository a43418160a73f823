package table

import (
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/testing/buckettest"
)

func TestReturningLeaderTakesNoTableForStalled(t *testing.T) {
	bubble(t, func(t *testing.T) {
		c := newCluster(t, buckettest.NewMem(clock.System{}, 1), 1, nil)
		first := c.start(1)
		c.start(2)
		time.Sleep(time.Minute)
		c.lead(0, 2)
		time.Sleep(2 * stalledWaitMax)
		c.mu.Lock()
		c.mu.fenced = kafka.ErrPolicyViolation // so that no request comes
		c.mu.Unlock()
		c.lead(0, 1)
		for _, want := range []time.Duration{0, stalledWaitMax} {
			if _, waitMax := first.End(kafka.TopicPartition{Topic: topicID}); waitMax != want {
				t.Errorf("the limit of the wait is %v, want %v", waitMax, want)
			}
			time.Sleep(2 * stalledWaitMax)
		}
		c.kill(1)
		c.kill(2)
	})
}
