package nodes

import (
	"strings"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/process"
	"chronik/internal/remote/ownership"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// site is a single node of a release that supports levels up to a highest one.
type site struct {
	*nodetest.Node
	t *testing.T
}

func startSite(t *testing.T, b *buckettest.Mem, dir string, highest compat.Level) site {
	cfg := nodetest.Load(t, dir, "bucket=file:///bucket", "offsets.topic.num.partitions=2")
	n := nodetest.NewNode(t, cfg, nodetest.Disk(t))
	n.Deps.Bucket, n.Deps.Highest = b, highest
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	return site{n, t}
}

// want runs a command, and checks its exit code and a part of its output.
func (s site) want(line string, code int, part string) {
	s.t.Helper()
	listeners, _ := s.Serves()
	ctx := process.WithSandbox(s.t.Context(), process.Sandbox{Dial: nodetest.Dial(s.t)})
	var out testkit.Buffer
	got := harness.Execute(ctx, append(strings.Fields(line), "-b", listeners[0]), strings.NewReader(""), &out, &out)
	if got != code || !strings.Contains(out.String(), part) {
		s.t.Errorf("chronik %s: exit code %d, want %d with %q:\n%s", line, got, code, part, &out)
	}
}

// startPaused starts a primary with a paused group.
func startPaused(t *testing.T, b *buckettest.Mem) site {
	s := startSite(t, b, nodetest.Dir(t), compat.Newest)
	for _, line := range []string{
		"backup on", "region publish", "topic create jobs -p 1",
		"group reset-offsets workers --topic jobs --to start", "group pause workers",
	} {
		s.want(line, exit.OK, "")
	}
	time.Sleep(time.Minute)
	return s
}

func TestPromotionOffersTheRaise(t *testing.T) {
	clitest.Prepare(t)
	const lacks = "failed: state above the cluster's level"
	for name, row := range map[string]struct {
		flags, planned, done string
		release, level       compat.Level
	}{
		"by default":    {"", "will raise the level to 18", "raised the cluster level to 18", compat.Newest, 18},
		"declined":      {"--keep-level", "goes on without", lacks, compat.Newest, 17},
		"an older node": {"", "cannot raise the level", lacks, 17, 17},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			b, dir := buckettest.NewMem(clock.System{}, 0), nodetest.Dir(t)
			primary := startPaused(t, b)
			startSite(t, b, dir, 17).Stop(t)
			standby := startSite(t, b, dir, row.release)
			standby.want("region follow --dry-run --json", exit.OK, `"topics": 1`)
			standby.want("region follow", exit.OK, "")
			time.Sleep(20 * time.Second)
			standby.want("cluster status", exit.OK, "needs level 18 for pausing groups and queues (workers)")
			primary.Stop(t)
			standby.want("region discard --json", exit.OK, `"partitions": []`)
			standby.want("region promote --dry-run "+row.flags, exit.OK, row.planned)
			if level := standby.Image().Level(); level != 17 {
				t.Errorf("the dry run has raised the level to %d", level)
			}
			standby.want("region promote "+row.flags, exit.OK, row.done)
			if img := standby.Image(); img.Level() != row.level || img.Paused("workers") != (row.level == 18) {
				t.Errorf("the level is %d, and the group is paused: %v", img.Level(), img.Paused("workers"))
			}
		})
	}
}

func TestDryRunKnowsAnUnfinishedRestore(t *testing.T) {
	clitest.Prepare(t)
	nodetest.RunAlone(t, func(t *testing.T) {
		b := buckettest.NewMem(clock.System{}, 0)
		primary := startPaused(t, b)
		img := primary.Image()
		primary.Stop(t)
		chain := ownership.NewChain(b, img.BucketDirectory())
		last, err := chain.Latest(t.Context(), nil)
		if err == nil { // a cluster takes the directory, and is lost at once
			_, err = chain.Add(t.Context(), ownership.Entry{
				Number: last.Number + 1, Cluster: "lost", Owners: append(last.Owners, "lost"),
				Restoring: last.Number, Written: time.Now().UnixMilli(),
			}, img)
		}
		if err != nil {
			t.Fatal(err)
		}
		next := startSite(t, b, nodetest.Dir(t), compat.Newest)
		time.Sleep(90 * time.Second)
		for _, line := range []string{"restore --take-over --dry-run", "restore --dry-run", "restore --take-over"} {
			next.want(line, 1, "cluster lost is being restored from this directory; if that has failed, try again in 3m")
		}
		time.Sleep(210 * time.Second)
		next.want("restore --take-over --dry-run", exit.OK, "can be restored")
		next.want("restore --take-over", exit.OK, "restored")
		next.want("restore --dry-run", exit.OK, "nothing is restored again")
	})
}
