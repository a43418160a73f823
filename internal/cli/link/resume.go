package link

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

func newResume(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resume TOPIC[/PARTITION]",
		Short: "Let stopped partitions follow their source again",
		Long: `Let stopped partitions follow their source again. Without a flag, they stop
again if the cause remains. 'chronik link status' says which flag helps.`,
		Example: `  chronik link resume orders/3 --skip`,
		Args:    cobra.ExactArgs(1),
	}
	f := cmd.Flags()
	actions := map[string]*bool{
		"skip":    f.Bool("skip", false, "go on without the records that the source has deleted"),
		"discard": f.Bool("discard", false, "remove the copied records that the source has lost"),
		"recopy":  f.Bool("recopy", false, "delete the topic in this cluster, and copy it anew"),
	}
	dryRun := f.Bool("dry-run", false, dryRunHelp)
	question := input.AddQuestion(cmd)
	cmd.MarkFlagsMutuallyExclusive("skip", "discard", "recopy")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		body := api.LinkResumption{Topic: args[0]}
		if strings.Contains(args[0], "/") {
			topic, partition, err := input.ParsePartition(args[0])
			if err != nil {
				return err
			}
			body.Topic, body.Partition = topic, &partition
		}
		for action, set := range actions {
			if *set {
				body.Action = action
			}
		}
		status, err := statusOfTopic(cmd, c, body.Topic)
		if err != nil {
			return err
		}
		r := request{method: http.MethodPost, path: linkPath(status.Link.Name) + "/resume", body: body, dryRun: *dryRun}
		result, err := sendAsking(cmd, c, r, question, func(plan *api.LinkResult) string {
			if body.Action == "" || body.Action != "recopy" && len(plan.Resumed) == 0 {
				return ""
			}
			return "delete records of " + args[0] + " in this cluster"
		})
		if err != nil {
			return err
		}
		if noteFindings(cmd, result.Link); *actions["recopy"] {
			return output.Printf(cmd, "%s topic %s, which link %s then copies anew\n", did(*dryRun, "deleted", "delete"), body.Topic, status.Link.Name)
		}
		return output.Printf(cmd, "%s %s of topic %s\n", did(*dryRun, "resumed", "resume"), output.Counted(len(result.Link.Resumed), "partition"), body.Topic)
	}
	return cmd
}

// statusOfTopic returns the status of the link that has a topic.
func statusOfTopic(cmd *cobra.Command, c *connect.ClusterFlags, topic string) (*api.LinkStatusView, error) {
	var all api.LinksView
	if err := c.Get(cmd.Context(), "/v1/links", &all); err != nil {
		return nil, err
	}
	for _, l := range all.Links {
		var status api.LinkStatusView
		if err := c.Get(cmd.Context(), linkPath(l.Name)+"?topic="+url.QueryEscape(topic), &status); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(status.Topics, func(t api.LinkedTopicView) bool { return t.Name == topic }) {
			return &status, nil
		}
	}
	return nil, fmt.Errorf("no link has a topic %q; see `chronik link status`", topic)
}
