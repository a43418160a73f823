package nodes

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

// Damage that is never repaired must not fail the exports of all earlier days.
func TestExportBeforeDamage(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, dir, stop := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{{Args: "topic create t -c retention.ms=-1"}})
		const produce = "produce t --format csv --timestamp-field at --compression none"
		for row := range strings.FieldsSeq("01,first 05,later 01,late 06,later 07,broken 08,last") {
			harness.RunSteps(t, addr, []harness.Step{{Args: produce, Stdin: "at,text\n1990-01-" + row}})
		}
		stop()
		files, _ := filepath.Glob(filepath.Join(dir, "partitions", "*", "*.log"))
		for _, name := range files {
			content, err := os.ReadFile(name)
			if err == nil {
				err = os.WriteFile(name, bytes.Replace(content, []byte("broken"), []byte("brOken"), 1), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		addr = harness.StartNode(t, "--data", dir).Ready(t)
		const day = "consume t --columns text --until 1990-01-02 "
		harness.RunSteps(t, addr, []harness.Step{
			{Args: day, Want: "=text\nfirst\nlate\n"},
			{Args: day, Want: "t/0: stopped at offset 4, which is damaged"},
			{Args: day + "--from -1", Want: "=text\nlate\n"},
			{Args: day + "--read-to-end", Code: 1, Want: "CORRUPT_MESSAGE"},
			{Args: "consume t --until 1990-01-05T12:00Z", Code: 1, Want: "CORRUPT_MESSAGE"},
			{Args: "consume t/0", Code: 2, Want: "want TOPIC/PARTITION@OFFSET"},
		})
		web := harness.HTTPClientOf(t, harness.Connect(t, addr))
		body, err := web.Open(t.Context(), "/v1/topics/t/export?format=csv&columns=text&until=1990-01-02")
		if err != nil {
			t.Fatal(err)
		}
		defer body.Close()
		rows, err := io.ReadAll(body)
		words := strings.Join(strings.Fields(string(rows)), " ")
		if err != nil || !strings.HasSuffix(words, "first late") {
			t.Errorf("the export over HTTP is %q, %v", rows, err)
		}
	})
}
