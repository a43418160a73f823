package link

import (
	"io"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/api"
)

func newCutover(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cutover TOPIC...",
		Short: "Stop following the source, and open topics for writing",
		Long: `Fence the source, wait for its last records, verify them, copy the offsets of groups, and open the topics for
writing, all at once. Stop the topics' producers and consumers first, and name together the topics that share
transactions. After any failure, the same command continues.`,
		Example: `  chronik link cutover orders payments --dry-run
  chronik link cutover --all`,
	}
	var body api.LinkCutover
	s, f := addStepFlags(cmd, c), cmd.Flags()
	all, name := f.Bool("all", false, "all topics of the link"), f.String("link", "", linkHelp)
	f.StringVar(&body.Fence, "fence", "", "`MODE` of the rules at the source: auto (the default), deny, deny-and-allow or none")
	f.BoolVar(&body.NoVerify, "no-verify", false, "do not compare the records")
	f.BoolVar(&body.Force, "force", false, "for a lost source: open the topics as they are, and abort their open transactions")
	f.BoolVar(&body.Cancel, "cancel", false, "take back an incomplete cutover: remove the fence, and follow the source again")
	f.BoolVar(&s.dryRun, "dry-run", false, "say what would be done, and change nothing")
	cmd.MarkFlagsMutuallyExclusive("cancel", "force", "fence")
	cmd.MarkFlagsMutuallyExclusive("cancel", "no-verify")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		states := []string{"following", "draining", "sealed"}
		if !body.Cancel {
			states = append(states, "open")
		}
		if !body.Cancel && !s.dryRun {
			s.undo = ", and --cancel lets producers write at the source again"
		}
		link, topics, err := chosen(cmd, c, args, *all, *name, states...)
		if err != nil {
			return err
		}
		body.Topics = topics
		p, err := s.run(cmd, linkPath(link)+"/cutover", func(previous *api.LinkProgress) any {
			body.Run = previous.Run
			return body
		})
		if err != nil {
			return err
		}
		if *all && p.Cutovers != nil {
			noteFollowing(cmd, c, link)
		}
		return c.Print(cmd, p, func(w io.Writer) error {
			out := output.Lines{W: w}
			var rows [][]string
			for _, at := range p.Cutovers {
				rows = append(rows, output.Row(at.Topic, at.Partition, at.Offset))
			}
			if rows != nil {
				out.Table([]string{"TOPIC", "PARTITION", "CUTOVER"}, rows)
				out.Printf("the topics are open for writing; start their clients with the address of this cluster")
			} else if p.Did == nil {
				out.Printf("no cutover of these topics has changed anything; one that still verifies them ends with Ctrl-C")
			}
			return out.Err
		})
	}
	return cmd
}

// noteFollowing names the topics that the link has found since the command began.
func noteFollowing(cmd *cobra.Command, c *connect.ClusterFlags, link string) {
	var status api.LinkStatusView
	if err := c.Get(cmd.Context(), linkPath(link)+"?partitions=false", &status); err != nil {
		output.Note(cmd, "warning: cannot tell whether the source has new topics: %v", err)
	}
	for _, t := range status.Topics {
		if t.State == "following" {
			output.Note(cmd, "warning: topic %s is new, and still follows the source; repeat the command", t.Name)
		}
	}
}
