package nodes

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/secure"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// customers returns 60 lines for `produce -K :`.
func customers(value string) string {
	var lines strings.Builder
	for i := range 60 {
		fmt.Fprintf(&lines, "c%d:%s\n", i, value)
	}
	return lines.String()
}

// printedBy returns the standard output of a command that must succeed.
func printedBy(t testing.TB, args string) string {
	t.Helper()
	code, out, errs := harness.Run(t, testkit.Words(args)...)
	if code != 0 {
		t.Fatalf("%s: exit code %d, %s", args, code, errs)
	}
	return out
}

// wantPlacedLike compares the partitions of the keys in two topics.
func wantPlacedLike(t testing.TB, topic, model string) {
	t.Helper()
	places := func(topic string) []string {
		all := strings.Split(printedBy(t, "consume "+topic+" --from start --format %k=%p,"), ",")
		slices.Sort(all)
		return slices.Compact(all)
	}
	if got, want := places(topic), places(model); !slices.Equal(got, want) || len(want) < 60 {
		t.Errorf("%s has the keys %v, want those of %s: %v", topic, got, model, want)
	}
}

// fill creates a topic with the customers.
func fill(t testing.TB, addr, topic string, partitions int, flags string) {
	t.Helper()
	harness.RunSteps(t, addr, []harness.Step{
		{Args: fmt.Sprint("topic create ", topic, " -p ", partitions)},
		{Args: "produce " + topic + " -K : " + flags, Stdin: customers("old")},
	})
}

func TestProduceSamplesThePartitioner(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		update := func(topic, note string) {
			t.Helper()
			code, _, errs := harness.RunWith(t, customers("new"), "produce", topic, "-K", ":")
			if code != 0 || !strings.Contains(errs, note) || note == "" && errs != "" {
				t.Errorf("%s: exit code %d, %q; want %q", topic, code, errs, note)
			}
		}
		for name, note := range map[string]string{"murmur2": "", "crc32": "partitioner crc32", "fnv1a": "fnv1a"} {
			fill(t, addr, name, 6, "--partitioner "+name)
			fill(t, addr, "updated-"+name, 6, "--partitioner "+name)
			update("updated-"+name, note)
			wantPlacedLike(t, "updated-"+name, name)
		}
		fill(t, addr, "empty", 6, "")
		wantPlacedLike(t, "empty", "murmur2")

		fill(t, addr, "stray", 6, "--partitioner crc32")
		harness.RunSteps(t, addr, []harness.Step{{Args: "produce stray -K : -p 0", Stdin: "x:1\ny:1\nz:1\n"}})
		update("stray", "partitioner crc32")

		fill(t, addr, "none", 6, "-p 2")
		update("none", "")
		fill(t, addr, "mixed", 6, "--partitioner crc32")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "produce mixed -K : --partitioner murmur2", Stdin: customers("old")},
			{Args: "produce mixed --partitioner md5", Code: 2, Want: "want auto, murmur2"},
		})
		update("mixed", "")
	})
}

// The keys of a small topic may fit a partitioner by chance. They stay where they are, and decide
// nothing for other keys.
func TestFewKeysProveNoPartitioner(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		fill(t, addr, "java", 6, "")
		fill(t, addr, "librdkafka", 6, "--partitioner crc32")
		places := func(topic string) []string {
			return strings.Fields(printedBy(t, "consume "+topic+` --from start --format %k=%p\n`))
		}
		java, librdkafka := places("java"), places("librdkafka")
		const known = "c0:old\nc1:old\nc2:old\n"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create few -p 6"},
			{Args: "produce few -K : --partitioner crc32", Stdin: known},
			{Args: "produce few -K :", Stdin: customers("new"), Want: "too few keys"},
			{Args: "topic create enough -p 6"},
			{Args: "produce enough -K : --partitioner crc32", Stdin: known + "c3:old\n"},
			{Args: "produce enough -K :", Stdin: customers("new"), Want: "using the partitioner crc32"},
		})
		wantPlacedLike(t, "enough", "librdkafka")
		for _, place := range places("few") {
			model := java
			if key, _, _ := strings.Cut(place, "="); strings.Contains(known, key+":") {
				model = librdkafka
			}
			if !slices.Contains(model, place) {
				t.Errorf("%s is in the wrong partition", place)
			}
		}
	})
}

func TestExportIntoOtherPartitions(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		const moved = "so keys decide the partitions"
		fill(t, addr, "source", 3, "--partitioner crc32")
		fill(t, addr, "six", 6, "--partitioner crc32")
		fill(t, addr, "two", 2, "--partitioner crc32")
		fill(t, addr, "custom", 3, "-p 1")
		lines := printedBy(t, "consume source --from start --format json")
		table := printedBy(t, "consume source --from start --format csv")
		custom := printedBy(t, "consume custom --from start --format json")
		copies := func(topic string, partitions int, flags, stdin, note, model string) {
			t.Helper()
			harness.RunSteps(t, addr, []harness.Step{
				{Args: fmt.Sprint("topic create ", topic, " -p ", partitions)},
				{Args: "produce " + topic + " " + flags, Stdin: stdin, Want: note},
			})
			wantPlacedLike(t, topic, model)
		}
		copies("piped", 6, "--format json", lines, moved, "six")
		copies("narrow", 2, "--format json", lines, moved, "two")
		copies("same", 3, "--format json", custom, "", "custom")
		copies("by-hand", 6, "--format json", custom, "leaves the others empty", "custom")

		// Records that go back into a topic that has grown replace those in the old partitions.
		file := "--format json " + fileWith(t, "export.json", lines)
		copies("before", 3, file, "", "", "source")
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic alter source -p 6"}, {Args: "produce source " + file}})
		wantPlacedLike(t, "source", "before")

		// Without the source, the keys in the input show its partitions.
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic delete source --yes"}})
		copies("table", 6, "--format csv", table, moved, "six")
		copies("fewer", 2, file, "", moved, "two")
		copies("equal", 3, file, "", "", "before")
		copies("stream", 6, "--format json", lines, "leaves the others empty", "before")
		if topics := printedBy(t, "topic list"); strings.Contains(topics, "source") {
			t.Errorf("an import has created its source:\n%s", topics)
		}
		copies("source", 6, file, "", moved, "six")

		// An unrelated topic has the source's name, and the same keys.
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic delete source --yes"}})
		time.Sleep(time.Second)
		fill(t, addr, "source", 1, "")
		copies("unrelated", 3, file, "", "", "before")
		copies("unrelated-piped", 3, "--format json", lines, "", "before")
		copies("unrelated-table", 6, "--format csv", table, moved, "six")

		fill(t, addr, "single", 1, "")
		fill(t, addr, "java", 6, "")
		copies("spread", 6, "--format json", printedBy(t, "consume single --from start --format json"), moved, "java")
	})
}

func TestImportOfASearch(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "produce orders -k o1", Stdin: "created\npaid\nrefunded\n"},
			{Args: "search orders --format %s,", Want: "=refunded,paid,created,"},
		})
		found := printedBy(t, "search orders --format json")
		reversed := slices.Collect(strings.Lines(found))
		slices.Reverse(reversed)
		if !strings.Contains(reversed[0], "created") {
			t.Errorf("the search has not the newest record first:\n%s", found)
		}
		for topic, input := range map[string]string{
			"piped": found, "reversed": strings.Join(reversed, ""),
			"oldest": printedBy(t, "search orders --oldest --format json"),
		} {
			harness.RunSteps(t, addr, []harness.Step{
				{Args: "produce " + topic + " --format json", Stdin: input + `{"value":"unmarked"}`},
				{Args: "consume " + topic + " --from start --format %s,", Want: "=created,paid,refunded,unmarked,"},
			})
		}
		time.Sleep(time.Minute)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create brief -c retention.ms=30000"},
			{Args: "produce brief --format json", Stdin: strings.Repeat(found, 4), Code: 1, Want: "12 of 12 rows"},
			{Args: "produce brief --format json", Stdin: found + "{", Code: 1, Want: "line 4"},
			{Args: "consume brief --from start", Want: "="},
		})
	})
}

// Without READ, the command must not even try to fetch, which the audit log would report.
func TestPartitionerWithoutRead(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := filepath.Join(t.TempDir(), "data")
		_, addr := harness.StartSecure(t, dir)
		admin := " --command-config " + filepath.Join(dir, secure.Dir, "admin.properties")
		alice := " --user alice --tls-ca " + filepath.Join(dir, secure.Dir, "ca.crt")
		t.Setenv("CHRONIK_NEW_PASSWORD", "of alice")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t -p 7" + admin},
			{Args: "produce t -K : --partitioner crc32" + admin, Stdin: customers("old")},
			{Args: "user add alice" + admin},
			{Args: "acl allow alice write t" + admin},
		})
		t.Setenv(connect.EnvPassword, "of alice")
		harness.RunSteps(t, addr, []harness.Step{{Args: "produce t -k a" + alice, Stdin: "new\n"}})
		t.Setenv(connect.EnvPassword, "")
		harness.RunSteps(t, addr, []harness.Step{{Args: "consume t --from start -p 5" + admin, Want: "new"}})
		audit, err := os.ReadFile(filepath.Join(filepath.Dir(dir), "audit.log"))
		if err != nil || strings.Contains(string(audit), "Fetch") {
			t.Errorf("the audit log has %s, %v", audit, err)
		}
	})
}

func TestRefusalNamesNoDefaultLimit(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t -c cleanup.policy=compact"}})
		code, _, errs := harness.RunWith(t, "no key\n", "produce", "t")
		if code != 1 || !strings.Contains(errs, "needs keys") || strings.Contains(errs, "compressed") {
			t.Errorf("exit code %d, %q", code, errs)
		}
	})
}
