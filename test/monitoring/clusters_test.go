//go:build integration

package monitoring

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

type cluster struct {
	*node.Cluster
	t      *testing.T
	bucket string   // a directory
	source *cluster // of a link
}

func start(t *testing.T, nodes int, set ...string) *cluster {
	c := &cluster{Cluster: node.NewCluster(t, nodes, append(set, "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")...), t: t}
	for i, m := range c.Members {
		m.Env = append(m.Env, fmt.Sprint("CHRONIK_BROKER_RACK=zone-", i))
	}
	c.Start()
	return c
}

// startRegions returns a healthy cluster that uses most features, and a node that follows it.
func startRegions(t *testing.T) (first, second *cluster) {
	dir := t.TempDir()
	set := []string{"bucket=file://" + dir, "remote.log.manager.task.interval.ms=200", "log.retention.check.interval.ms=200", "memory.limit.bytes=1073741824"}
	first = start(t, 3, append(set, node.NoFailover, "replica.lag.time.max.ms=600000")...)
	first.bucket = dir
	first.run("topic", "create", "t", "--partitions", "1", "--config", "remote.storage.enable=true", "--config", "segment.ms=1000",
		"--config", "local.retention.bytes=1", "--config", "chronik.table=iceberg", "--config", "chronik.table.interval.ms=1000")
	first.run("region", "publish", "1s")
	first.produce("t", 10, time.Now())
	first.commit("g", "t", 5)
	first.run("group", "config", "g", "-c", "chronik.max.behind.ms=1d")
	first.run("group", "reset-offsets", "queue", "--share", "--topic", "t", "--to", "start")
	first.source = start(t, 1)
	first.source.run("topic", "create", "linked", "--partitions", "1")
	first.run("link", "create", first.source.Member(1).Kafka)
	second = start(t, 1, set...)
	second.run("region", "follow")
	return first, second
}

func (c *cluster) targets() (addrs []string) {
	for _, m := range c.Members {
		addrs = append(addrs, m.HTTP)
	}
	return addrs
}

func (c *cluster) await(what string, condition func() bool) {
	c.t.Helper()
	testkit.Eventually(c.t, what, condition)
}

// run repeats a command until it succeeds.
func (c *cluster) run(args ...string) {
	c.t.Helper()
	c.Eventually(strings.Join(args, " "), func(context.Context) error {
		if out, err := exec.Command(c.Member(1).Bin, append(args, "-b", c.Member(1).Kafka)...).CombinedOutput(); err != nil {
			return errors.New(string(out))
		}
		return nil
	})
}

func (c *cluster) client(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.Bootstrap()...))...)
	must(c.t, err)
	c.t.Cleanup(client.Close)
	return client
}

func (c *cluster) produce(topic string, n int, at time.Time) {
	records := make([]*kgo.Record, n)
	for i := range records {
		records[i] = &kgo.Record{Topic: topic, Key: []byte("key"), Value: []byte("value"), Timestamp: at}
	}
	must(c.t, c.client().ProduceSync(testkit.Context(c.t, node.Patience), records...).FirstErr())
}

func (c *cluster) commit(group, topic string, offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	admin := kadm.NewClient(c.client())
	c.Eventually("the offset is committed", func(ctx context.Context) error { return admin.CommitAllOffsets(ctx, group, offsets) })
}

// metrics returns the metrics of all nodes that respond.
func (c *cluster) metrics() string {
	var all strings.Builder
	for _, addr := range c.targets() {
		if resp, err := http.Get("http://" + addr + "/metrics"); err == nil {
			_, _ = io.Copy(&all, resp.Body)
			_ = resp.Body.Close()
		}
	}
	return all.String()
}
