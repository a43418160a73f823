package quota

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/lists"
	"chronik/internal/base/units"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

// Command returns `chronik quota`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "quota",
		Short: "Show and change client quotas",
		Long: `Quotas throttle clients, per node:

  producer_byte_rate        bytes per second of Produce requests
  consumer_byte_rate        bytes per second of Fetch responses
  request_percentage        processing time, in percent of a CPU
  controller_mutation_rate  created and deleted partitions per second
  connection_creation_rate  new connections per second of an IP address

The most specific quota applies: user and client ID, then user, then client ID.

In set and delete, --user is the user that the quota applies to. To
authenticate, set CHRONIK_USER or use --command-config.`,
		Example: `  chronik quota list
  chronik quota set producer_byte_rate=1048576 --user alice
  chronik quota set request_percentage=50 --client '*'
  chronik quota delete producer_byte_rate --user alice`,
	}
	c := connect.AddFlags(cmd)
	cmd.AddCommand(newList(c), newSet(c), newDelete(c))
	return cmd
}

// quotaEntity holds the flags that name the user, client or address that a quota limits.
type quotaEntity struct{ user, client, ip string }

func (e *quotaEntity) add(cmd *cobra.Command) {
	cmd.Flags().SortFlags = false
	cmd.Flags().StringVar(&e.user, "user", "", "limit this `USER`; * for each user without its own quota")
	cmd.Flags().StringVar(&e.client, "client", "", "limit this client `ID`; * for each ID without its own quota")
	cmd.Flags().StringVar(&e.ip, "ip", "", "limit this IP `ADDRESS`; * for each address without its own quota")
}

// change sends changes of one entity's quotas.
func (e *quotaEntity) change(cmd *cobra.Command, c *connect.Flags, ops []admin.LimitChange, dryRun bool) error {
	if *e == (quotaEntity{}) {
		return exit.Usagef("--user, --client or --ip is required")
	}
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		change := admin.QuotaChange{Entity: admin.Entity(e.user, e.client, e.ip), Limits: ops}
		if err := admin.First(a.Dry(dryRun).AlterQuotas(ctx, change)); err != nil || !dryRun {
			return err
		}
		return output.Printf(cmd, "the quotas of %v can be deleted; nothing was changed\n", change.Entity)
	})
}

func newSet(c *connect.Flags) *cobra.Command {
	e := &quotaEntity{}
	cmd := &cobra.Command{
		Use:   "set QUOTA=VALUE...",
		Short: "Set quotas of a user, client ID or IP address",
		Example: `  chronik quota set producer_byte_rate=1MiB consumer_byte_rate=2MiB --user alice
  chronik quota set connection_creation_rate=10 --ip '*'`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var ops []admin.LimitChange
			for _, arg := range args {
				key, text, ok := strings.Cut(arg, "=")
				text, err := units.Plain(key, text)
				if err != nil {
					return exit.Usagef("%s: %w", key, err)
				}
				value, err := strconv.ParseFloat(text, 64)
				if !ok || err != nil {
					return exit.Usagef("%q: want QUOTA=VALUE with a number", arg)
				}
				ops = append(ops, admin.LimitChange{Key: key, Value: value})
			}
			return e.change(cmd, c, ops, false)
		},
	}
	e.add(cmd)
	return cmd
}

func newDelete(c *connect.Flags) *cobra.Command {
	var dryRun bool
	e := &quotaEntity{}
	cmd := &cobra.Command{
		Use:     "delete QUOTA...",
		Short:   "Delete quotas of a user, client ID or IP address",
		Example: `  chronik quota delete producer_byte_rate --user alice`,
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ops := lists.Map(args, func(key string) admin.LimitChange { return admin.LimitChange{Key: key, Remove: true} })
			return e.change(cmd, c, ops, dryRun)
		},
	}
	e.add(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the deletion, and change nothing")
	return cmd
}

func newList(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List all quotas",
		Example: "  chronik quota list\n  chronik quota list --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				described, err := a.Quotas(ctx)
				if err != nil {
					return err
				}
				rows := []api.QuotaView{}
				var table [][]string
				for _, d := range described {
					r := d.View()
					rows = append(rows, r)
					for _, key := range slices.Sorted(maps.Keys(r.Quotas)) {
						table = append(table, []string{r.User, r.Client, r.IP, key, strconv.FormatFloat(r.Quotas[key], 'f', -1, 64)})
					}
				}
				return c.PrintList(cmd, rows, []string{"USER", "CLIENT ID", "IP", "QUOTA", "VALUE"}, table)
			})
		},
	}
	c.AddJSON(cmd)
	return cmd
}
