package table

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// Command returns `chronik table`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "table",
		Short: "Show the Iceberg tables of topics",
		Long: `A topic with chronik.table=iceberg is also an Apache Iceberg table in the
bucket, which DuckDB, Spark, Trino and pyiceberg read.`,
		Example: `  chronik topic alter orders --config chronik.table=iceberg
  chronik table list
  chronik table describe orders`,
	}
	c := connect.AddClusterFlags(cmd)
	cmd.AddCommand(newList(c), newDescribe(c))
	return cmd
}

func newList(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List tables with their size and lag",
		Example: "  chronik table list",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var v api.TablesView
			if err := c.Get(cmd.Context(), "/v1/tables", &v); err != nil {
				return err
			}
			var rows [][]string
			for i := range v.Tables {
				t := &v.Tables[i]
				rows = append(rows, output.Row(t.Topic, t.Records, t.Files, human.Size(t.Bytes), tableLag(t),
					cmp.Or(t.Damage, t.Error, t.Rewriting, t.Advice, "-")))
				if t.Latest != nil {
					rows = append(rows, latestRow(t.Topic, t.Latest))
				}
			}
			return c.PrintList(cmd, v.Tables, []string{"TOPIC", "RECORDS", "FILES", "SIZE", "LAG", "PROBLEM"}, rows)
		},
	}
	c.AddJSON(cmd)
	return cmd
}

func newDescribe(c *connect.ClusterFlags) *cobra.Command {
	var wait connect.Wait
	cmd := &cobra.Command{
		Use:               "describe TOPIC",
		Short:             "Show a table's columns, location and lag",
		Example:           "  chronik table describe orders",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteTopics(),
		RunE: func(cmd *cobra.Command, args []string) error {
			var v api.TableDetail
			if err := c.Get(cmd.Context(), "/v1/tables/"+url.PathEscape(args[0]), &v); err != nil {
				return err
			}
			err := c.Print(cmd, v, func(w io.Writer) error { return printTableDetail(w, &v) })
			switch {
			case err != nil || !wait.On:
				return err
			case !wait.CaughtUp(v.AgeSeconds):
				return whyBehind(&v.TableView)
			case v.Latest != nil && !wait.CaughtUp(v.Latest.AgeSeconds):
				return whyLatestBehind(v.Latest)
			}
			return nil
		},
	}
	wait.Wrap(cmd, "the table has all records that were committed before this command")
	c.AddJSON(cmd)
	return cmd
}

func whyBehind(t *api.TableView) error {
	switch {
	case t.Followed:
		return exit.With(exit.Failure, fmt.Errorf("cannot wait for the table: %s", t.Error))
	case t.Error != "":
		return fmt.Errorf("the table is stuck: %s", t.Error)
	case t.Rewriting != "":
		return fmt.Errorf("the table has not caught up yet; %s", t.Rewriting)
	}
	return errors.New("the table has not caught up yet; it commits every chronik.table.interval.ms")
}

func tableLag(t *api.TableView) string { return lagText(t.LagRecords, t.LagSeconds) }

func lagText(records int64, seconds float64) string {
	if records < 0 {
		return "not known"
	}
	if seconds == 0 {
		return "none"
	}
	age := time.Duration(seconds * float64(time.Second))
	return fmt.Sprintf("%s, %s", human.Count(records, "record"), output.Duration(age))
}

func printTableDetail(w io.Writer, v *api.TableDetail) error {
	p := &output.Lines{W: w}
	p.Printf("%s: %d records in %s, %s", v.Topic, v.Records, human.Count(v.Files, "file"), human.Size(v.Bytes))
	p.Printf("  lag       %s", tableLag(&v.TableView))
	if v.Damage != "" {
		p.Printf("  problem   %s", v.Damage)
	}
	if v.Error != "" {
		p.Printf("  problem   %s", v.Error)
	}
	if v.Skipped > 0 {
		p.Printf("  missing   %s, which retention deleted before they were written", human.Count(v.Skipped, "offset"))
	}
	if v.KeptWhole > 0 {
		p.Printf("  whole     %s in kafka.value, because some field has no column", human.Count(v.KeptWhole, "value"))
	}
	if v.Unmatched > 0 {
		p.Printf("  unmatched %s in kafka.value, because they have no schema or do not match it", human.Count(v.Unmatched, "value"))
	}
	if v.Advice != "" {
		p.Printf("  advice    %s", v.Advice)
	}
	if v.Warning != "" {
		p.Printf("  warning   %s", v.Warning)
	}
	for _, split := range v.SplitFields {
		p.Printf("  split     the field %q is in the columns %s", split.Field, strings.Join(split.Columns, ", "))
		if split.Why != "" { // older releases give no reason
			p.Printf("            %s", split.Why)
		}
	}
	said := slices.ContainsFunc(v.SplitFields, func(s api.SplitField) bool { return s.Why == v.Rewriting })
	if v.Rewriting != "" && !said {
		p.Printf("  rewrite   %s", v.Rewriting)
	}
	if v.ColumnLimit > 0 {
		p.Printf("  limit     the table has reached its limit of %d columns; new fields stay in kafka.value",
			v.ColumnLimit)
	}
	if v.Committed == nil {
		p.Printf("  no records have been written yet")
		return p.Err
	}
	p.Printf("  committed %s, %s", output.Ago(v.Committed), human.Count(v.Snapshots, "snapshot"))
	p.Printf("  location  %s", v.Location)
	p.Printf("  metadata  %s", v.MetadataLocation)
	if v.Latest != nil {
		printLatest(p, v.Latest)
	}
	p.Printf("")
	if v.ColumnsWithheld != "" {
		p.Printf("no columns shown: %s", v.ColumnsWithheld)
		return p.Err
	}
	var rows [][]string
	for _, c := range v.Columns {
		field := "-"
		if c.Field != nil {
			field = strconv.Quote(*c.Field)
		}
		rows = append(rows, []string{c.Name, c.Type, field})
	}
	p.Table([]string{"COLUMN", "TYPE", "FIELD"}, rows)
	return p.Err
}
