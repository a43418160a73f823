package schema

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cli/subject"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/http/api"
)

func newLevel(c flags) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "level SUBJECT [LEVEL]",
		Short: "Show or change the compatibility level of a subject",
		Long: `Level shows or changes how the registry checks the new versions of a subject.
LEVEL is NONE, BACKWARD, FORWARD or FULL; the last three with _TRANSITIVE check
all earlier versions. INHERIT resets the subject to the registry's level.`,
		Example:           "  chronik schema level orders-value\n  chronik schema level orders-value FULL",
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "validate the change without applying it")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case args[0] == "": // with an empty subject, the path would address the whole registry
			return exit.Usagef("want a subject, such as orders-value")
		case dryRun && len(args) == 1:
			return exit.Usagef("--dry-run needs a LEVEL")
		}
		path := "/config/" + url.PathEscape(args[0])
		return c.withRegistry(cmd, func(ctx context.Context, client *serde.Client) error {
			// The registry would store a level for a misspelled subject.
			if _, err := listVersions(ctx, client, args[0], true); err != nil {
				return err
			}
			if len(args) > 1 {
				body := map[string]any{"compatibility": args[1]}
				if strings.EqualFold(args[1], api.InheritLevel) {
					body["compatibility"] = nil
				}
				set := func(client *serde.Client) error { return client.Do(ctx, http.MethodPut, path, body, &struct{}{}) }
				if dryRun {
					if err := rehearse(cmd, client, set); err != nil {
						return err
					}
					return output.Printf(cmd, "the level of %s can be changed; nothing was changed\n", args[0])
				}
				if err := set(client); err != nil {
					return err
				}
			}
			var config struct{ CompatibilityLevel string }
			if err := client.Do(ctx, http.MethodGet, path+"?defaultToGlobal=true", nil, &config); err != nil {
				return err
			}
			output.Report(cmd, "subject", args[0])
			output.Report(cmd, "compatibility", config.CompatibilityLevel)
			return output.Println(cmd, config.CompatibilityLevel)
		})
	}
	return output.AddReport(cmd)
}

func newExample(c flags) *cobra.Command {
	return &cobra.Command{
		Use:   "example SCHEMA",
		Short: "Print an example value for a schema, as JSON",
		Example: `  chronik schema example orders-value |
    chronik produce orders --schema orders-value`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.withRegistry(cmd, func(ctx context.Context, client *serde.Client) error {
				v, err := subject.Get(ctx, client, args[0])
				if err != nil {
					return err
				}
				source, err := subject.Source(ctx, client, v)
				if err != nil {
					return err
				}
				example, err := serde.Example(source)
				if err != nil {
					return err
				}
				return output.Printf(cmd, "%s\n", example)
			})
		},
	}
}
