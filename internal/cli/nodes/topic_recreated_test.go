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
		compacted := map[string]bool{"keyless": false, "keyed": true, "explicit": true, "chosen": true}
		compacted["imported"], compacted["used"] = false, true
		const csv, rows = " --format csv", "id,name\n1,a\n2,b\n3,c\n"
		recreate := func(topic string) harness.Step { // and write nothing
			huge := strings.Repeat("x", 2<<20)
			return harness.Step{Args: "produce -k a " + topic, Stdin: huge, Code: 1, Want: "max.message.bytes"}
		}
		const settings = " -p 6 -c cleanup.policy=compact"
		for topic := range compacted {
			harness.RunSteps(t, addr, []harness.Step{
				{Args: "topic create " + topic + settings},
				{Args: "produce " + topic + " -k a", Stdin: "old\n"},
			})
		}
		time.Sleep(10 * time.Second)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic delete keyless keyed explicit chosen imported used --yes"},
			{Args: "produce keyless", Stdin: "1\n2\n"},
			{Args: "consume keyless --from start", Want: "=1\n2\n"},

			{Args: "produce keyed -k a -p 0", Stdin: "new\n"},
			{Args: "produce keyed -p 1", Stdin: "stray\n", Code: 1, Want: "needs keys"},

			{Args: "topic create explicit" + settings},
			{Args: "produce explicit", Stdin: "stray\n", Code: 1, Want: "needs keys"},

			{Args: "produce explicit" + csv, Stdin: rows, Code: 1, Want: "--key-field takes keys"},

			recreate("chosen"),
			{Args: "topic alter chosen -c cleanup.policy=compact"},
			{Args: "produce chosen", Stdin: "stray\n", Code: 1, Want: "needs keys"},

			recreate("imported"),
			{Args: "topic alter imported -c max.message.bytes=2000000"},
			{Args: "produce imported" + csv, Stdin: rows},
			{Args: "search imported --count", Want: "3"},

			{Args: "produce used -k a", Stdin: "new\n"},
			{Args: "produce used" + csv, Stdin: rows, Code: 1, Want: "1 of 1 records were not acknowledged"},
		})
		for topic, want := range compacted {
			if described := printedBy(t, "topic describe "+topic); strings.Contains(described, "compact") != want {
				t.Errorf("%s should be compacted: %v\n%s", topic, want, described)
			}
		}
	})
}
