package link

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

func newBack(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "back TOPIC...",
		Short: "Undo a cutover: copy the new records back to the source",
		Long: `Undo a cutover. This cluster stops accepting writes to the topics, the source
accepts them again, and gets the committed records that were written here and
the offsets of groups. The command says where offsets differ. After any failure,
repeat it to continue.

The command lists each topic, group and schema as returned, left out or failed.
Without --force, it does not begin if the offsets of a group cannot be returned.`,
		Example: `  chronik link back orders payments`,
	}
	var body api.LinkReturn
	s, f := addStepFlags(cmd, c), cmd.Flags()
	all, name := f.Bool("all", false, "all topics of the link that were opened"), f.String("link", "", linkHelp)
	f.BoolVar(&body.Cancel, "cancel", false, "open the topics for writing again, and fence the source again")
	f.BoolVar(&body.Force, "force", false, "go on although the source has grown, has members of the groups, may keep deleted keys, or has no rule that lets the link write")
	f.BoolVar(&s.dryRun, "dry-run", false, "say what would be done, and change nothing")
	cmd.MarkFlagsMutuallyExclusive("cancel", "force")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		link, err := linkOf(cmd, c, args, *all, *name)
		if err == nil {
			body.Topics, err = topicsOf(cmd, c, link, args, "open", "returning", "returned")
		}
		if err != nil {
			return err
		}
		return s.goBack(cmd, link, body)
	}
	return cmd
}

func (s *stepper) goBack(cmd *cobra.Command, link string, body api.LinkReturn) error {
	if s.back = true; !body.Cancel && !s.dryRun {
		s.undo = ", and --cancel lets producers write here again"
	}
	if !body.Cancel && !body.Force {
		items, _ := s.account(cmd, link, body.Topics, 0) // the return waits for the source, and asks again at its end
		if err := s.incomplete(items, link, body.Topics, api.LinkFailed); err != nil {
			return fmt.Errorf("%w\nThis command has changed nothing; --force returns the rest", err)
		}
	}
	p, err := s.run(cmd, linkPath(link)+"/back", func(previous *api.LinkProgress) any {
		body.Run = previous.Run
		return body
	})
	if err != nil {
		return err
	}
	var failed error
	if !body.Cancel {
		failed = s.settle(cmd, p, link, body.Topics, p.Did != nil)
	}
	return cmp.Or(s.c.Print(cmd, p, func(w io.Writer) error {
		out := output.Lines{W: w, Err: printAccount(w, p.Account)}
		if !body.Cancel && !s.dryRun {
			out.Printf("the topics are returned; start their clients with the address of the source")
		}
		return out.Err
	}), failed)
}
