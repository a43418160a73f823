package bench

import (
	"os"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/exit"
)

func newSchemasCommand() *cobra.Command {
	o := SchemasOptions{}
	cmd := &cobra.Command{
		Use:   "schemas",
		Short: "Measure the schema registry's start, look-ups and validation",
		Long: `Schemas starts a node on free ports, fills its registry and restarts it. It then
compares look-ups by ID with /healthz, and topics that validate IDs with others.`,
		Example: "  chronik bench schemas\n  chronik bench schemas --schemas 1000 --rounds 9",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Schemas == 0 {
				return exit.Usagef("--schemas 0: want more than 0")
			}
			self, err := os.Executable()
			if err != nil {
				return err
			}
			o.Binary, o.Out, o.Progress = self, cmd.OutOrStdout(), progressOf(cmd)
			return Schemas(cmd.Context(), o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.Dir, "dir", ".", "directory for temporary data")
	f.IntVar(&o.Schemas, "schemas", 100_000, "number of schemas in the registry")
	f.IntVar(&o.Rounds, "rounds", 5, "number of rounds of each row")
	f.DurationVar(&o.Duration, "duration", time.Second, "duration of each measurement")
	return cmd
}
