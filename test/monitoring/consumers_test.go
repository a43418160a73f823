//go:build integration

package monitoring

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

// pollInterval is the max.poll.interval.ms of the consumer that hangs.
const pollInterval = 6 * time.Second

// watchConsumers runs consumers that hang, die, finish, and keep state in a changelog.
func watchConsumers(t *testing.T, p *prometheus, c *cluster) {
	c.run("topic", "create", "payments", "--partitions", "1")
	c.run("topic", "create", "changelog", "--partitions", "1", "--config", "cleanup.policy=compact")
	c.produce("payments", 1, time.Now())
	start := func(group string, opts ...kgo.Opt) *kgo.Client {
		common := []kgo.Opt{kgo.ConsumerGroup(group), kgo.ConsumeTopics("payments"), kgo.DisableAutoCommit()}
		member := c.client(append(common, opts...)...)
		process(t, member)
		return member
	}
	start("nightly").Close()
	// A static member does not leave when it is closed.
	start("dead", kgo.InstanceID("pod"), kgo.SessionTimeout(6*time.Second)).Close()
	hung := start("hung", kgo.RebalanceTimeout(pollInterval))
	stateful := start("stateful", kgo.ConsumeTopics("payments", "changelog"))
	defer stateful.Close()
	stateful.PauseFetchTopics("changelog")
	c.run("group", "config", "stateful", "-c", "chronik.max.behind.ms=1h")
	p.await(`chronik_group_late_partitions{job="three", group="stateful"}`)
	c.produce("changelog", 1, time.Now().Add(-2*time.Hour))
	c.produce("payments", 1, time.Now())
	process(t, stateful)
	time.Sleep(pollInterval)
	hung.Close() // franz-go has no such limit, so leave in its place
	c.run("group", "config", "hung", "-c", "chronik.max.behind.ms=1s")

	for group, cause := range map[string]string{"hung": "hung", "dead": "expired"} {
		p.await(fmt.Sprintf(`chronik_group_consumers_lost{job="three", group=%q, cause=%q}`, group, cause))
		p.await(fmt.Sprintf(`ALERTS{job="three", alertname="ChronikGroupConsumersLost", group=%q}`, group))
	}
	p.fires("three", "GroupConsumersLost", "GroupTooFarBehind")
	// A busy machine may keep the stateful consumer from its input for a moment.
	for _, wrong := range []string{
		`ALERTS{job="three", group="nightly"}`, `ALERTS{job="three", topic="changelog"}`,
		`ALERTS{job="three", group="stateful", alertname!="ChronikGroupStalled"}`,
	} {
		if found, err := p.query("last_over_time(" + wrong + "[1h])"); err != nil || len(found) > 0 {
			t.Errorf("alerts for healthy applications: %v, %v", found, err)
		}
	}
}

// process polls a record and commits it.
func process(t *testing.T, member *kgo.Client) {
	ctx := testkit.Context(t, node.Patience)
	var records []*kgo.Record
	for len(records) == 0 {
		must(t, ctx.Err())
		records = member.PollRecords(ctx, 1).Records()
	}
	must(t, member.CommitRecords(ctx, records...))
}
