package nodes

import (
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestTierCheck(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := t.TempDir()
		harness.RunSteps(t, "", []harness.Step{
			{Args: "tier check --size 9 file://" + dir, Want: "ok      refuse to overwrite it\nok      read it\nok      list it\nok      upload 9 MiB: "},
			{Args: "tier check --size 9 --set bucket=file://" + dir, Want: "ok      find unfinished uploads\n"},
			{Args: "tier check file://" + dir + "/missing", Code: 1, Want: "the directory does not exist; create it, or mount its file system"},
			{Args: "tier check", Code: 2, Want: "no bucket is configured"},
			{Args: "tier check history", Code: 2, Want: "argument: bucket: want s3://NAME/PREFIX or file:///DIRECTORY"},
			{Args: "tier check --size 0 file://" + dir, Code: 2, Want: "--size 0: want at least 1"},
			{Args: "tier check s3://history --set bucket.endpoint=nowhere", Code: 2, Want: "want https://host"},
		})
	})
}
