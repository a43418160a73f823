package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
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
	cmd.AddCommand(newList(c), newDescribe(c), newLag(c), newReset(c), newCopyOffsets(c), newDeleteOffsets(c),
		newSkip(c), newRemoveMember(c), newDelete(c), newConfig(c), newPause(c), newResume(c))
	connect.CompleteArguments(cmd, c.CompleteGroups(), "describe", "lag", "reset-offsets", "skip",
		"copy-offsets", "delete-offsets", "remove-member", "delete")
	connect.CompleteArguments(cmd, c.CompleteGroups(), "pause", "resume")
	return cmd
}

type groupRow struct {
	Group        string `json:"group"`
	Type         string `json:"type"` // one of groupTypes
	State        string `json:"state"`
	ProtocolType string `json:"protocol_type"`
	Coordinator  int32  `json:"coordinator"`

	Pause *api.Pause `json:"pause,omitempty"` // absent unless the group is paused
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
				awaitPauses := askPauses(ctx, cmd, client)
				rows, err := listGroups(ctx, client, states, types)
				if len(rows) == 0 && err != nil {
					return err
				}
				pauses := awaitPauses()
				for i := range rows {
					rows[i].Pause = pauses[rows[i].Group]
				}
				head, table := listTable(rows)
				return errors.Join(c.PrintList(cmd, rows, head, table), err)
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
		failed = append(failed, connect.Unlisted("groups", kafka.OffsetsTopic, shard.Meta.NodeID, resp.ErrorCode))
		for i := range resp.Groups {
			g := &resp.Groups[i]
			rows = append(rows, groupRow{
				Group: g.Group, Type: strings.ToLower(g.GroupType), State: g.GroupState, ProtocolType: g.ProtocolType,
				Coordinator: shard.Meta.NodeID,
			})
		}
	}
	slices.SortFunc(rows, func(a, b groupRow) int { return cmp.Compare(a.Group, b.Group) })
	return rows, errors.Join(failed...)
}

func newDelete(c *connect.Flags) *cobra.Command {
	var question input.Question
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "delete GROUP...",
		Short: "Delete empty groups, with their committed offsets",
		Long: `Delete empty groups, with their committed offsets.

Once a share group is deleted, retention can remove its unfinished records. The
command shows how many there are, and on a terminal asks for confirmation.`,
		Example: "  chronik group delete billing --dry-run\n  chronik group delete billing",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, groups []string) error {
			queues, err := noteUnfinished(cmd, c, groups)
			switch {
			case err != nil:
				return err
			case dryRun:
				input.NoEffect(cmd, "with --dry-run", "yes")
				return checkDeletions(cmd, c, groups)
			case queues != nil:
				if err := question.Ask("delete " + human.List(queues, 5)); err != nil {
					return err
				}
			}
			return c.WithAdmin(cmd, func(ctx context.Context, adm *kadm.Client) error {
				deleted, err := fetch.ByName(ctx, groups, adm.DeleteGroups)
				var failed []error
				for _, name := range groups {
					g, ok := deleted[name]
					if !ok { // the group's coordinator has not responded
						g.Err = cmp.Or[error](err, kerr.CoordinatorNotAvailable)
					}
					if errors.Is(g.Err, kerr.PolicyViolation) {
						g.Err = admin.Err(kerr.PolicyViolation.Code, &g.ErrMessage)
					}
					if g.Err != nil {
						failed = append(failed, fmt.Errorf("delete group %s: %w", name, withMembers(name, g.Err)))
						continue
					}
					output.ReportItem(cmd, "groups", name)
					failed = append(failed, output.Printf(cmd, "deleted %s\n", name))
				}
				return errors.Join(failed...)
			})
		},
	}
	question = input.AddQuestion(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the deletions without making them")
	return output.AddReport(cmd, "groups")
}

// checkDeletions is the dry run of `group delete`.
func checkDeletions(cmd *cobra.Command, c *connect.Flags, groups []string) error {
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		var failed []error
		for _, name := range groups {
			if err := a.CheckGroupDeletion(ctx, name); err != nil {
				failed = append(failed, fmt.Errorf("delete group %s: %w", name, withMembers(name, err)))
				continue
			}
			output.ReportItem(cmd, "groups", name)
			failed = append(failed, output.Printf(cmd, "would delete %s\n", name))
		}
		return errors.Join(failed...)
	})
}

// noteUnfinished prints the unfinished records of the share groups among groups, and returns the
// groups that may have any.
func noteUnfinished(cmd *cobra.Command, c *connect.Flags, groups []string) (queues []string, err error) {
	err = c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		names := possibleQueues(ctx, a, groups)
		ctx, cancel := fetch.WithPatience(ctx)
		defer cancel()
		for _, name := range names {
			g, err := a.Progress(ctx, name)
			if g.Busy || admin.Denied(err) { // the deletion will be refused
				continue
			}
			if loss := a.UnfinishedNote(ctx, g, err); loss != "" {
				output.Note(cmd, "%s", loss)
				queues = append(queues, name)
			}
		}
		return nil
	})
	return queues, err
}

// possibleQueues returns those of groups that may be share groups. One listing replaces two
// requests for each group, which would time out for thousands of groups.
func possibleQueues(ctx context.Context, client kmsg.Requestor, groups []string) []string {
	if len(groups) == 1 { // needs only its own coordinator
		return groups
	}
	ctx, cancel := fetch.WithPatience(ctx)
	defer cancel()
	list, err := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, client)
	if err != nil {
		return groups
	}
	// A group that is not listed may have a coordinator that is down or loading.
	others := map[string]bool{}
	for _, g := range list.Groups {
		others[g.Group] = !strings.EqualFold(g.GroupType, shareType)
	}
	return lists.Filter(groups, func(name string) bool { return !others[name] })
}
