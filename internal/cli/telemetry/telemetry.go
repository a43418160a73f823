package telemetry

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
)

const resourceType = kmsg.ConfigResourceTypeClientMetrics

// Command returns `chronik telemetry`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "telemetry",
		Short: "Collect client metrics (KIP-714)",
		Long: `A subscription asks clients to send the metrics that they measure themselves.
The nodes show them in /metrics, in /v1/client-metrics and in the console.`,
		Example: `  chronik telemetry subscribe all
  chronik telemetry list
  chronik telemetry unsubscribe all`,
	}
	c := connect.AddFlags(cmd)
	cmd.AddCommand(newList(c), newSubscribe(c), newUnsubscribe(c))
	return cmd
}

func newSubscribe(c *connect.Flags) *cobra.Command {
	var metrics, match []string
	var interval time.Duration
	cmd := &cobra.Command{
		Use:   "subscribe NAME",
		Short: "Create or replace a client metrics subscription",
		Long: `Create or replace a subscription. --match selects clients by client_id,
client_instance_id, client_software_name, client_software_version,
client_source_address or client_source_port. Each pattern is a regular
expression for the whole value, without commas, and all must match.

Clients that started while the cluster had no subscription need a restart.`,
		Example: `  chronik telemetry subscribe all
  chronik telemetry subscribe shop --match 'client_id=shop-.*' --interval 10s`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if interval < 100*time.Millisecond || interval > 5*time.Minute {
				return exit.Usagef("--interval %v: want 100ms to 5m", interval)
			}
			if err := cmp.Or(checkMatch(match), checkPrefixes(cmd, metrics)); err != nil {
				return err
			}
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				return alter(ctx, admin.Over(client), args[0], map[string]string{
					"metrics": strings.Join(metrics, ","), "match": strings.Join(match, ","),
					"interval.ms": strconv.FormatInt(interval.Milliseconds(), 10),
				})
			})
		},
	}
	cmd.Flags().StringSliceVar(&metrics, "metrics", []string{"*"}, "ask for the metrics with these `PREFIXES`; * for all, '' for none")
	cmd.Flags().StringArrayVar(&match, "match", nil, "ask only clients with this `PROPERTY=PATTERN`; repeatable")
	cmd.Flags().DurationVar(&interval, "interval", 30*time.Second, "how often each client sends its metrics, as a `DURATION`")
	return cmd
}

// checkMatch refuses a second pattern for a property: as in Kafka, only the last one would count.
func checkMatch(match []string) error {
	seen := map[string]bool{}
	for selector := range strings.SplitSeq(strings.Join(match, ","), ",") {
		property, _, _ := strings.Cut(selector, "=")
		if property = strings.TrimSpace(property); seen[property] {
			return exit.Usagef("--match has two patterns for %q: join them into one, as in %s=a|b", property, property)
		}
		seen[property] = true
	}
	return nil
}

// checkPrefixes finds values that would match no metric. Applications may use underscores in their
// own metrics, so those get only a warning.
func checkPrefixes(cmd *cobra.Command, prefixes []string) error {
	const example = "org.apache.kafka.producer."
	for _, p := range prefixes {
		switch {
		case p != "*" && strings.Contains(p, "*"):
			return exit.Usagef("--metrics %q: want a prefix without *, such as %s, or * alone", p, example)
		case strings.Contains(p, "_") && !strings.Contains(p, "."):
			output.Advise(cmd, "--metrics %q may match nothing: unlike in /metrics, the names of clients have dots, as in %s", p, example)
		}
	}
	return nil
}

func newUnsubscribe(c *connect.Flags) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:     "unsubscribe NAME",
		Short:   "Delete a client metrics subscription",
		Example: "  chronik telemetry unsubscribe shop",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				all, err := admin.Over(client).Configured(ctx, resourceType)
				if err != nil {
					return err
				}
				if !slices.Contains(all, args[0]) {
					return fmt.Errorf("there is no subscription %q; see chronik telemetry list", args[0])
				}
				none := map[string]string{"metrics": "", "match": "", "interval.ms": ""}
				if err := alter(ctx, admin.Over(client).Dry(dryRun), args[0], none); err != nil || !dryRun {
					return err
				}
				return output.Printf(cmd, "would delete subscription %s\n", args[0])
			})
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the deletion, and change nothing")
	return cmd
}

// alter sets the keys of a subscription, and removes those without a value.
func alter(ctx context.Context, a admin.Client, name string, values map[string]string) error {
	return admin.First(a.AlterConfigs(ctx, admin.Setting(resourceType, name, connect.NilIfEmpty(values))))
}

type subscription struct {
	Name           string   `json:"name"`
	Metrics        []string `json:"metrics"`
	Match          []string `json:"match"`
	IntervalMillis int      `json:"interval_ms"`
}

func describe(ctx context.Context, client *kgo.Client) ([]subscription, error) {
	all := []subscription{}
	listed, err := admin.Over(client).Configured(ctx, resourceType)
	if err != nil || len(listed) == 0 {
		return all, err
	}
	described, err := admin.Over(client).Configs(ctx, resourceType, listed)
	if err != nil {
		return nil, err
	}
	for _, r := range described {
		if r.Err != nil {
			return nil, r.Err
		}
		s := subscription{Name: r.Name, Metrics: []string{}, Match: []string{}}
		for _, c := range r.Keys {
			switch {
			case c.Value == nil || *c.Value == "":
			case c.Name == "metrics":
				s.Metrics = strings.Split(*c.Value, ",")
			case c.Name == "match":
				s.Match = strings.Split(*c.Value, ",")
			case c.Name == "interval.ms":
				if s.IntervalMillis, err = strconv.Atoi(*c.Value); err != nil {
					return nil, fmt.Errorf("interval.ms of %q: %w", s.Name, err)
				}
			}
		}
		all = append(all, s)
	}
	return all, nil
}

func newList(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the client metrics subscriptions",
		Example: "  chronik telemetry list\n  chronik telemetry list --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				all, err := describe(ctx, client)
				if err != nil {
					return err
				}
				var table [][]string
				for _, s := range all {
					interval := time.Duration(s.IntervalMillis) * time.Millisecond
					table = append(table, []string{s.Name, interval.String(), strings.Join(s.Metrics, ","), strings.Join(s.Match, ",")})
				}
				return c.PrintList(cmd, all, []string{"NAME", "INTERVAL", "METRICS", "MATCH"}, table)
			})
		},
	}
	c.AddJSON(cmd)
	return cmd
}
