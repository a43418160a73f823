//go:build integration

package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/compat"
	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

func awaitLogged(c *node.Cluster, m *node.Member, parts ...string) {
	for _, part := range parts {
		c.Eventually(fmt.Sprintf("node %d logs %q", m.ID, part), func(context.Context) error {
			if !strings.Contains(m.Log(), part) {
				return errors.New("not logged")
			}
			return nil
		})
	}
}

// interrupt stops a node whose start waits.
func interrupt(t *testing.T, m *node.Member) {
	t.Helper()
	if m.Stop() == nil {
		t.Errorf("node %d has served", m.ID)
	}
}

// chartsHook runs what the Helm chart runs before an upgrade.
func chartsHook(t *testing.T, c *node.Cluster) (string, error) {
	ctx := testkit.Context(t, node.Patience)
	cmd := exec.CommandContext(ctx, node.Binary(t), "cluster", "may-shrink", "3", "--from=3", "-b", c.Member(1).Kafka)
	cmd.Env = append(os.Environ(), "CHRONIK_CHECK_ROLLOUT=true")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// A node that is rolled directly from an older release waits, while the others serve. It can go
// back with all its data.
func TestDirectRollOfOlderRelease(t *testing.T) {
	t.Parallel()
	t.Run(node.Released, func(t *testing.T) { rollDirectly(t, firstRelease) })
	eachOlderEra(t, rollDirectly)
}

func rollDirectly(t *testing.T, e era) {
	if e.reachesFloor() {
		roll(t, e, 1)
		return
	}
	c := node.NewCluster(t, 3)
	explain(t, c)
	e.start(t, c)
	w := write(t, c, 3)
	if out, err := chartsHook(t, c); err == nil || !strings.Contains(out, "0.17.0") {
		t.Errorf("the chart's hook: %v\n%s", err, out)
	}
	m := c.Member(1)
	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	m.Bin = node.Binary(t)
	m.Launch()
	awaitLogged(c, m, "node 2 runs", "stop all nodes", "0.17.0")
	w.more(t)
	interrupt(t, m)
	m.Bin = c.Member(2).Bin
	m.Start()
	inSync(t, c, "kept", "again", "table")
	w.check(t, c)

	stopAll(t, c)
	if out, err := chartsHook(t, c); err != nil {
		t.Errorf("the chart's hook refuses a stopped cluster: %v\n%s", err, out)
	}
}

// The nodes of 0.12.0 have a min.insync.replicas that their level ignores, and one never returns.
func TestOlderReleaseLosesNodeForGood(t *testing.T) {
	t.Parallel()
	c := node.NewCluster(t, 3, "min.insync.replicas=1")
	explain(t, c)
	era{commit: node.BeforeDemotion}.start(t, c)
	w := write(t, c, 3)
	inSync(t, c, "kept", "again", "table")
	c.Kill()
	survivors := c.Members[:2]
	for _, m := range survivors {
		m.Bin = node.Binary(t)
		m.Launch()
	}
	for _, m := range survivors {
		awaitLogged(c, m, "node 3 is down, and last ran release 0.12", "--set cluster.upgrade.without=3")
		awaitLogged(c, m, "chronik cluster upgrade --without 3 --http "+m.HTTP)
	}
	if out, err := clusterCommand(t, c, "upgrade", "--without", "3", "--http", survivors[0].HTTP); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, m := range survivors {
		if err := m.AwaitServing(); err != nil {
			t.Fatal(err)
		}
	}
	wantLevel(t, survivors[1], compat.Floor)
	w.more(t)
	w.check(t, c)
	admin := kadm.NewClient(client(t, []string{survivors[0].Kafka}))
	configs, err := admin.DescribeTopicConfigs(testkit.Context(t, node.Patience), "kept")
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range configs[0].Configs {
		if k.Key == "min.insync.replicas" && k.MaybeValue() != "2" {
			t.Errorf("min.insync.replicas is %s", k.MaybeValue())
		}
	}
	if out, err := clusterCommand(t, c, "remove", "3", "--lost"); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// A node of 0.17.0 that is down does not prevent the raise, and returns afterwards.
func TestStoppedNodeAtLevelOfOlderRelease(t *testing.T) {
	t.Parallel()
	c := node.NewCluster(t, 3)
	explain(t, c)
	era{node.BeforePauses, node.BeforeDemotion, 0}.start(t, c)
	w := write(t, c, 3)
	if out, err := chartsHook(t, c); err != nil {
		t.Errorf("the chart's hook: %v\n%s", err, out)
	}
	stopAll(t, c)
	for _, m := range c.Members {
		m.Bin = node.Binary(t)
	}
	c.Member(1).Launch()
	c.Member(2).Start()
	wantLevel(t, c.Member(2), compat.Floor)
	c.Start()
	inSync(t, c, "kept", "again", "table")
	w.check(t, c)
}

// A standby is upgraded before its primary, or after it, and is then promoted.
func TestStandbyOfOlderRelease(t *testing.T) {
	t.Parallel()
	for _, commit := range []string{node.BeforeRegistry, node.BeforeDemotion, node.BeforeEpochs} {
		for _, first := range []string{"standby", "primary"} {
			t.Run(commit+" "+first, func(t *testing.T) { upgradeRegions(t, era{commit: commit}, first == "standby") })
		}
	}
}

func upgradeRegions(t *testing.T, e era, standbyFirst bool) {
	settings := []string{"bucket=file://" + t.TempDir(), "backup.interval.ms=1000", "region.publish.interval.ms=1000"}
	primary := &tiered{t: t, c: node.NewCluster(t, 1, settings...)}
	standby := &tiered{t: t, c: node.NewCluster(t, 1, settings[:1]...)}
	e.start(t, primary.c)
	e.start(t, standby.c)
	primary.run("", "topic", "create", "orders", "--partitions", "1", "--config", "remote.storage.enable=true")
	write := func() {
		line := fmt.Sprintln("order", len(primary.records))
		primary.run(line, "produce", "orders")
		primary.records += line
	}
	write()
	standby.c.Eventually("the standby follows", func(ctx context.Context) error {
		_, err := standby.try(ctx, "", "region", "follow")
		return err
	})
	standby.awaitRecords(primary.records)
	order := []*tiered{primary, standby}
	if standbyFirst {
		order = []*tiered{standby, primary}
	}
	for _, h := range order {
		stopAll(t, h.c)
		startWith(h.c, node.Binary(t))
		write()
		if standby.c.Member(1).Bin == node.Binary(t) {
			standby.awaitRecords(primary.records)
		}
	}
	stopAll(t, primary.c)
	standby.run("", "region", "promote")
	standby.run("promoted\n", "produce", "orders")
	standby.awaitRecords(primary.records + "promoted\n")
}

// awaitRecords waits until the topic orders begins with the given lines.
func (h *tiered) awaitRecords(want string) {
	h.t.Helper()
	h.c.Eventually("orders has its records", func(ctx context.Context) error {
		got, err := h.try(ctx, "", "consume", "orders", "--from", "start", "--count",
			fmt.Sprint(strings.Count(want, "\n")))
		if err == nil && got != want {
			err = fmt.Errorf("got %q, want %q", got, want)
		}
		return err
	})
}

// The node is killed as soon as its restore has begun, and this build finishes it. Below level 6,
// the restore had another mechanism.
func TestUnfinishedRestoreOfOlderRelease(t *testing.T) {
	t.Parallel()
	for _, e := range []era{{node.BeforePauses, node.Released, 5}, {commit: node.BeforeDemotion}} {
		t.Run(e.String(), func(t *testing.T) { finishRestore(t, e) })
	}
}

func finishRestore(t *testing.T, e era) {
	settings := []string{"bucket=file://" + t.TempDir(), "backup.interval.ms=1000",
		"log.retention.check.interval.ms=200",
		"table.interval.ms=1000"}
	lost := &tiered{t: t, c: node.NewCluster(t, 1, settings...)}
	era{commit: e.commit}.start(t, lost.c)
	lost.fill()
	stopAll(t, lost.c)

	restored := &tiered{t: t, c: node.NewCluster(t, 1), records: lost.records, forked: lost.forked}
	e.start(t, restored.c)
	stopAll(t, restored.c)
	for _, setting := range settings { // the first release would refuse them
		key, value, _ := strings.Cut(setting, "=")
		variable := "CHRONIK_" + strings.ToUpper(strings.ReplaceAll(key, ".", "_"))
		restored.c.Member(1).Env = append(restored.c.Member(1).Env, variable+"="+value)
	}
	restored.c.Start()
	ctx, cancel := context.WithCancel(testkit.Context(t, 3*time.Minute))
	ended := make(chan error, 1)
	go func() {
		_, err := restored.try(ctx, "", "restore")
		ended <- err
	}()
	for m := restored.c.Member(1); !strings.Contains(m.Log(), "restoring the cluster from the bucket"); {
		select {
		case err := <-ended:
			t.Fatalf("the restore has ended unnoticed: %v", err)
		case <-time.After(time.Millisecond):
		}
	}
	restored.c.Kill()
	cancel()
	t.Logf("the interrupted restore: %v", <-ended)

	startWith(restored.c, node.Binary(t))
	restored.awaitRecords(lost.records)
	restored.c.Eventually("the restore has ended", func(ctx context.Context) error {
		_, err := restored.try(ctx, "", "topic", "create", "later")
		return err
	})
	restored.check()
	restored.more()
	restored.check()
}
