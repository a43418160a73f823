package nodes

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestAutoCreationOfAKeptTopic(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir(), "--data", t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{{Args: "backup on"}})
		for _, topic := range []string{"kept", "purged", "explicit"} {
			harness.RunSteps(t, addr, []harness.Step{
				{Args: "topic create " + topic + " -p 6 -c cleanup.policy=compact"},
				{Args: "produce " + topic + " -k a", Stdin: "old\n"},
			})
		}
		time.Sleep(10 * time.Second)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic delete kept explicit --yes"},
			{Args: "topic delete purged --purge --yes"},
			{Args: "topic create explicit"},
		})
		for topic, inherits := range map[string]bool{"kept": true, "purged": false, "explicit": false} {
			harness.RunSteps(t, addr, []harness.Step{{Args: "produce " + topic + " -k a", Stdin: "new\n"}})
			described := printedBy(t, "topic describe "+topic)
			hasSix, _, _ := harness.Run(t, "consume", topic, "--from", "start", "-p", "5")
			if strings.Contains(described, "compact") != inherits || (hasSix == 0) != inherits {
				t.Errorf("%s should be like the deleted topic: %v\n%s", topic, inherits, described)
			}
		}

		// The undo fails, and its steps work.
		code, _, errs := harness.Run(t, "topic", "restore", "kept")
		steps := regexp.MustCompile("`chronik ([^`]+)`").FindAllStringSubmatch(errs, -1)
		if code != 1 || len(steps) != 2 {
			t.Fatalf("exit code %d, %s", code, errs)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: steps[0][1] + " --yes"},
			{Args: steps[1][1]},
			{Args: "consume kept --from start", Want: "=old\n"},
		})
	})
}

// A name can get a new purpose. The first record shows that, unless someone has chosen the policy.
func TestKeylessProducerOfARecreatedTopic(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir(), "--data", t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{{Args: "backup on"}})
		compacted := map[string]bool{"keyless": false, "keyed": true, "explicit": true, "altered": true}
		const settings = " -p 6 -c cleanup.policy=compact"
		for topic := range compacted {
			harness.RunSteps(t, addr, []harness.Step{
				{Args: "topic create " + topic + settings},
				{Args: "produce " + topic + " -k a", Stdin: "old\n"},
			})
		}
		time.Sleep(10 * time.Second)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic delete keyless keyed explicit altered --yes"},
			{Args: "produce keyless", Stdin: "1\n2\n"},
			{Args: "consume keyless --from start", Want: "=1\n2\n"},

			{Args: "produce keyed -k a -p 0", Stdin: "new\n"},
			{Args: "produce keyed -p 1", Stdin: "stray\n", Code: 1, Want: "needs keys"},

			{Args: "topic create explicit" + settings},
			{Args: "produce explicit", Stdin: "stray\n", Code: 1, Want: "needs keys"},

			{Args: "produce altered -k a", Stdin: strings.Repeat("x", 2<<20), Code: 1, Want: "max.message.bytes"},
			{Args: "topic alter altered -c min.compaction.lag.ms=1000"},
			{Args: "produce altered", Stdin: "stray\n", Code: 1, Want: "needs keys"},
		})
		for topic, want := range compacted {
			if described := printedBy(t, "topic describe "+topic); strings.Contains(described, "compact") != want {
				t.Errorf("%s should be compacted: %v\n%s", topic, want, described)
			}
		}
	})
}
