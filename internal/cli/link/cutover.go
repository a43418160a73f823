package link

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

func newCutover(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cutover TOPIC...",
		Short: "Stop following the source, and open topics for writing",
		Long: `Move topics to this cluster. Stop their producers and consumers first, and name
topics that share transactions in one command.

The command blocks writes at the source, waits for its last records, verifies
them, copies the offsets of groups, and then opens all these topics for writing
at once. After any failure, repeat it to continue.

The command accounts for each topic, group and schema of the source. It does not
begin while the link has failed to copy a group or a schema, or with --all a
topic.`,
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
	f.BoolVar(&s.dryRun, "dry-run", false, "verify the records, say what would be done, and change nothing")
	cmd.MarkFlagsMutuallyExclusive("cancel", "force", "fence")
	cmd.MarkFlagsMutuallyExclusive("cancel", "no-verify")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		link, err := linkOf(cmd, c, args, *all, *name)
		if err != nil {
			return err
		}
		return s.cutOver(cmd, link, args, body)
	}
	return cmd
}

// cutOver opens the named topics, or with none all.
func (s *stepper) cutOver(cmd *cobra.Command, link string, named []string, body api.LinkCutover) (err error) {
	states := []string{"following", "draining", "sealed"}
	if !body.Cancel {
		states = append(states, "open")
	}
	if !body.Cancel && !s.dryRun {
		s.undo = ", and --cancel lets producers write at the source again"
	}
	if !body.Cancel && !body.Force {
		items, _ := s.account(cmd, link, named, s.waitMax) // the cutover waits for the source, and asks again at its end
		if err := s.incomplete(items, link, named, api.LinkPending, api.LinkFailed); err != nil {
			return fmt.Errorf("%w\nThis command has changed nothing", err)
		}
	}
	if body.Topics, err = topicsOf(cmd, s.c, link, named, states...); err != nil {
		return err
	}
	p, err := s.run(cmd, linkPath(link)+"/cutover", func(previous *api.LinkProgress) any {
		body.Run = previous.Run
		return body
	})
	if err != nil {
		return err
	}
	var failed error
	if !body.Cancel {
		failed = s.settle(cmd, p, link, named, !body.Force && p.Did != nil)
	}
	if len(named) == 0 && p.Cutovers != nil {
		failed = errors.Join(failed, stillFollowing(cmd, s.c, link))
	}
	return cmp.Or(s.c.Print(cmd, p, func(w io.Writer) error {
		out := output.Lines{W: w, Err: printAccount(w, p.Account)}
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
	}), failed)
}

// stillFollowing returns an error for the topics that the link has found since the command began.
func stillFollowing(cmd *cobra.Command, c *connect.ClusterFlags, link string) error {
	topics, err := inStates(cmd, c, link, "following")
	if err != nil {
		return fmt.Errorf("cannot tell whether the source has new topics: %w", err)
	}
	if topics != nil {
		return fmt.Errorf("these topics are new, and still follow the source; repeat the command: %s", output.SomeOf(topics))
	}
	return nil
}
