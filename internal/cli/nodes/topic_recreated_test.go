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
