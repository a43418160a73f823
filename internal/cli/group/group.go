package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// Command returns `chronik group`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "group",
		Short: "Manage consumer, share and streams groups, and show their lag",
		Example: `  chronik group list
  chronik group describe billing
  chronik group lag
  chronik group reset-offsets billing --topic orders --to start`,
	}
	c := connect.AddFlags(cmd)
	cmd.AddCommand(newList(c), newDescribe(c), newLag(c), newReset(c), newDelete(c), newConfig(c))
	connect.CompleteArguments(cmd, c.CompleteGroups(), "describe", "lag", "reset-offsets", "delete")
	return cmd
}

type groupRow struct {
	Group        string `json:"group"`
	Type         string `json:"type"` // one of groupTypes
	State        string `json:"state"`
	ProtocolType string `json:"protocol_type"`
	Coordinator  int32  `json:"coordinator"`
}

func newList(c *connect.Flags) *cobra.Command {
	var states, types []string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List groups with their types and states",
		Example: `  chronik group list --json
  chronik group list --state stable --type consumer`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cmp.Or(oneOf("--state", states, api.GroupStates), oneOf("--type", types, groupTypes)); err != nil {
				return exit.Usage(err)
			}
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				rows, err := listGroups(ctx, client, states, types)
				if len(rows) == 0 && err != nil {
					return err
				}
				var table [][]string
				for _, g := range rows {
					table = append(table, output.Row(g.Group, g.Type, g.State, g.ProtocolType, g.Coordinator))
				}
				return errors.Join(c.PrintList(cmd, rows, []string{"GROUP", "TYPE", "STATE", "PROTOCOL", "COORDINATOR"}, table), err)
			})
		},
	}
	cmd.Flags().StringSliceVar(&states, "state", nil, "only groups in these `STATES`: "+strings.Join(api.GroupStates, ", "))
	cmd.Flags().StringSliceVar(&types, "type", nil, "only groups of these `TYPES`: "+strings.Join(groupTypes, ", "))
	c.AddJSON(cmd)
	return cmd
}

// groupTypes are the types that any Kafka-compatible broker may have.
var groupTypes = []string{"classic", "consumer", "share", "streams"}

// oneOf returns an error if a value of a flag is unknown: brokers would return nothing for it.
// Letters match in any case.
func oneOf(flag string, values, known []string) error {
	for _, value := range values {
		if !slices.Contains(known, strings.ToLower(value)) {
			return fmt.Errorf("%s %s: want %s", flag, value, strings.Join(known, ", "))
		}
	}
	return nil
}

// listGroups returns the groups of all brokers that respond, sorted by name, and the errors of the
// other brokers.
func listGroups(ctx context.Context, client *kgo.Client, states, types []string) ([]groupRow, error) {
	req := kmsg.NewPtrListGroupsRequest()
	req.StatesFilter, req.TypesFilter = states, types
	rows := []groupRow{}
	var failed []error
	for _, shard := range client.RequestSharded(ctx, req) {
		if shard.Err != nil {
			failed = append(failed, fmt.Errorf("groups of broker %d: %w", shard.Meta.NodeID, shard.Err))
			continue
		}
		resp := shard.Resp.(*kmsg.ListGroupsResponse)
		if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
			failed = append(failed, fmt.Errorf("groups of broker %d: %w", shard.Meta.NodeID, err))
			continue
		}
		for i := range resp.Groups {
			g := &resp.Groups[i]
			rows = append(rows, groupRow{g.Group, strings.ToLower(g.GroupType), g.GroupState, g.ProtocolType, shard.Meta.NodeID})
		}
	}
	slices.SortFunc(rows, func(a, b groupRow) int { return cmp.Compare(a.Group, b.Group) })
	return rows, errors.Join(failed...)
}
