package nodes

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestEmptyDamagedInternalTopic(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, dir, stop := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 1"},
			{Args: "group reset-offsets billing --topic orders --to start"},
			{Args: "group reset-offsets shipping --topic orders --to start"},
			{Args: "topic empty __consumer_offsets", Code: 1, Want: "an internal topic cannot be emptied"},
		})
		stop()
		files, _ := filepath.Glob(filepath.Join(dir, "partitions", "*", "*.log"))
		for _, name := range files {
			content, err := os.ReadFile(name)
			if err == nil {
				err = os.WriteFile(name, bytes.Replace(content, []byte("billing"), []byte("cilling"), 1), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		harness.RunSteps(t, harness.StartNode(t, "--data", dir).Ready(t), []harness.Step{
			{Args: "group describe shipping"},
			{Args: "group list", Code: 1, Want: "shipping"},
			{Args: "group list", Code: 1, Want: "cannot load a partition of __consumer_offsets"},
			{Args: "topic empty __consumer_offsets --dry-run", Want: "no replica has the offsets 0 to "},
			{Args: "topic empty __consumer_offsets --dry-run",
				Want: "first save the output of 'chronik group describe"},
			{Args: "topic empty __consumer_offsets --until @1h", Code: 2, Want: "need an offset"},
			{Args: "topic empty __consumer_offsets --until 0", Code: 1, Want: "can only be deleted as a whole"},
			{Args: "group list", Code: 1, Want: "are missing"},
			{Args: "topic empty __consumer_offsets", Want: "deleted the damaged records of __consumer_offsets"},
			{Args: "group list", Want: "shipping"},
			{Args: "group reset-offsets billing --topic orders --to start"},
		})
	})
}
