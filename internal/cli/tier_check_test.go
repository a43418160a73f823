package cli

import (
	"testing"

	"chronik/internal/testing/clitest"
)

func TestTierCheck(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		dir := t.TempDir()
		runSteps(t, "", []step{
			{args: "tier check --size 9 file://" + dir, want: "ok      refuse to overwrite it\nok      read it\nok      list it\nok      upload 9 MiB: "},
			{args: "tier check --size 9 --set bucket=file://" + dir, want: "ok      find unfinished uploads\n"},
			{args: "tier check file://" + dir + "/missing", code: 1, want: "the directory does not exist; create it, or mount its file system"},
			{args: "tier check", code: 2, want: "no bucket is configured"},
			{args: "tier check history", code: 2, want: "argument: bucket: want s3://NAME/PREFIX or file:///DIRECTORY"},
			{args: "tier check --size 0 file://" + dir, code: 2, want: "--size 0: want at least 1"},
			{args: "tier check s3://history --set bucket.endpoint=nowhere", code: 2, want: "want https://host"},
		})
	})
}
