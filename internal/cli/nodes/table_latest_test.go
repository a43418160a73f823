package nodes

import (
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestTableOfLatestRows(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		const on, cure = " -c chronik.table.latest=true", "also set chronik.table=iceberg"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create shops -p 1" + on, Code: 1, Want: cure},
			{Args: "topic create shops -p 1 -c chronik.table.interval.ms=1000"},
			{Args: "topic alter shops --dry-run" + on, Code: 1, Want: cure},
			{Args: "topic alter shops -c chronik.table=iceberg" + on},
			{Stdin: `{"n": 0}`, Args: "produce shops"},
			{Args: "table describe shops --wait", Want: "left out  1 record without a key"},
			{Args: "table list", Want: "produce them with keys"},
			{Stdin: "{\"n\": 1}\n{\"n\": 2}", Args: "produce shops --key a"},
			{Args: "table describe shops --wait", Want: "latest: 1 row in 1 file"},
			{Args: "table list", Want: "shops (latest)"},
			{Args: "topic alter shops -c chronik.table=none"},
			{Args: "topic alter shops -c retention.ms=100000000"},
		})
	})
}
