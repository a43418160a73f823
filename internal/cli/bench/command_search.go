package bench

import (
	"os"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/exit"
)

func newSearchCommand() *cobra.Command {
	o := SearchOptions{}
	cmd := &cobra.Command{
		Use:   "search",
		Short: "Measure searches, and what the index costs producers",
		Long: `Search starts a node on free ports. It produces JSON records to topics with and
without an index in turn, and then searches --records of them.`,
		Example: "  chronik bench search\n  chronik bench search --only cost --rounds 9\n  chronik bench search --only queries --records 1000000",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Records < 100_000 || o.Rounds < 1 || o.Duration <= 0 {
				return exit.Usagef("--records must be at least 100000, --rounds and --duration must be positive")
			}
			if o.Only != "" && o.Only != "cost" && o.Only != "queries" {
				return exit.Usagef("--only: want cost or queries")
			}
			idle := map[string][]string{"cost": {"records"}, "queries": {"rounds", "duration"}}
			if err := refuse(cmd, "with --only "+o.Only, idle[o.Only]...); err != nil {
				return err
			}
			self, err := os.Executable()
			if err != nil {
				return err
			}
			o.Binary, o.Out = self, cmd.OutOrStdout()
			o.Progress = progressOf(cmd)
			return Search(cmd.Context(), o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Only, "only", "", "only the `PART` cost or queries")
	f.StringVar(&o.Dir, "dir", ".", "directory for temporary data")
	f.Int64Var(&o.Records, "records", 10_000_000, "number of records to search")
	f.IntVar(&o.Rounds, "rounds", 5, "number of rounds with and without an index")
	f.DurationVar(&o.Duration, "duration", 3*time.Second, "duration of each measurement")
	return cmd
}
