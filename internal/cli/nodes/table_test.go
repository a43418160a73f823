package nodes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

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

func TestTableColumnChanges(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		bucket := t.TempDir()
		_, addr := harness.StartWithBucket(t, bucket)
		const declare = "topic alter shops -c chronik.table.schema=p:decimal(9,2)"
		var wide []string
		for i := range 1000 {
			wide = append(wide, fmt.Sprintf(`"f%d": 1`, i))
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create shops -p 1 -c chronik.table=iceberg -c chronik.table.interval.ms=1000"},
			{Stdin: `{"p": 0.5}`, Args: "produce shops"},
			{Args: "table describe shops --wait"},
			{Args: declare + " --dry-run", Want: "the column p changes from double to decimal(9, 2)"},
		})
		files, err := filepath.Glob(bucket + "/*/tables/*/data/*.parquet")
		if err != nil || len(files) != 1 || os.Rename(files[0], bucket+"/moved") != nil {
			t.Fatal(files, err)
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Args: declare, Want: "the present column stays as p_double"},
			{Args: "table describe shops --wait", Want: "it is being rewritten as decimal(9, 2)"},
			{Args: "table list", Want: "set chronik.table=none, delete"},
			{Args: "cluster status", Want: `the field "p" is in the columns p, p_decimal`},
			{Args: "cluster status", Want: "because a file is missing"},
		})
		if err := os.Rename(bucket+"/moved", files[0]); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "cluster status --check"},
			{Stdin: "{" + strings.Join(wide, ",") + "}", Args: "produce shops"},
			{Args: "table describe shops --wait", Want: "has reached its limit of 1000 columns"},
		})
	})
}
