package nodes

import (
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestTableWarnings(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		const create = "topic create shops -p 1 -c chronik.table=iceberg -c chronik.table.interval.ms=1000 " +
			"-c chronik.table.schema=opens:time,n:long"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: create, Want: "Spark cannot read a table with a column of the type time (opens)"},
			{Stdin: `{"opens": "08:00", "n": 0.5}`, Args: "produce shops"},
			{Args: "table describe shops --wait", Want: `the field "n" is in the columns n, n_double`},
			{Args: "table describe shops", Want: `Spark cannot read this table, because of the type time of "opens"`},
		})
	})
}
