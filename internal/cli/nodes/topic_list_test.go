package nodes

import (
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestSortedList(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic list --sort name --json", Want: "=[]\n"},
			{Args: "topic create a c -p 1"}, {Args: "topic create b -p 2"},
			{Stdin: "1\n2\n3\n", Args: "produce a"},
			{Stdin: strings.Repeat("1\n", 500), Args: "produce c"},
			{Args: "consume a --group g --from start -n 1"},
			{Args: "topic list --sort color", Code: 2, Want: "want one of name, bucket, disk"},
			{Args: "topic list --reverse", Code: 2, Want: "only for --sort"},
			{Args: "topic list --sort name --internal", Want: "__consumer_offsets"},
			{Args: "topic list --sort lag --json", Want: `"group": "g"`},
		})
		time.Sleep(15 * time.Second) // the traffic counts once its sampling period has ended
		for flags, want := range map[string]string{
			"name": "abc", "name --reverse": "cba", "in": "cab", "out": "abc", "offsets --reverse": "bac", "partitions": "bac", "lag --reverse": "cba",
		} {
			_, out, errs := harness.Run(t, strings.Fields("topic list -b "+addr+" --sort "+flags)...)
			got := ""
			for _, line := range strings.Split(strings.TrimSpace(out), "\n")[1:] {
				got += line[:1]
				if cells := strings.Fields(line); cells[0] == "a" &&
					(cells[5] != "3" || cells[10] == "0" || !slices.Equal(cells[len(cells)-2:], []string{"1", "2"})) {
					t.Errorf("want 3 offsets, traffic, 1 group and a lag of 2:\n%s", out)
				}
			}
			if got != want {
				t.Errorf("--sort %s: want %s:\n%s%s", flags, want, out, errs)
			}
		}
	})
}
