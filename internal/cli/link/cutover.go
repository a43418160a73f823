package link

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

func newCutover(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cutover TOPIC...",
		Short: "Stop mirroring topics, and let producers write to them here",
		Long: `Move topics to this cluster. Stop their producers and consumers first, and cut
over topics that share transactions in the same command.

The command blocks writes at the source, waits for its last records, verifies
them, copies consumer offsets, and then opens all these topics for writing
at once. After any failure, run it again to continue.

The command lists each topic, group and schema of the source as copied, left out
or failed. It refuses to start if a group or schema failed to copy. With --all,
a failed topic also stops it.`,
		Example: `  chronik link cutover orders payments --dry-run
  chronik link cutover --all`,
	}
	var body api.LinkCutover
	s, f := addStepFlags(cmd, c), cmd.Flags()
	all, name := f.Bool("all", false, "all topics of the link"), f.String("link", "", linkHelp)
	f.StringVar(&body.Fence, "fence", "", "how ACLs block writes at the source; `MODE` is auto (the default), deny, deny-and-allow or none")
	f.BoolVar(&body.NoVerify, "no-verify", false, "do not compare the records")
	f.BoolVar(&body.Force, "force", false, "if the source is lost: allow writes to the topics with the records copied so far, and abort their open transactions")
	f.BoolVar(&body.Cancel, "cancel", false, "cancel an incomplete cutover: allow writes at the source, and follow the source again")
	f.BoolVar(&s.dryRun, "dry-run", false, "verify the records, show what would be done, and change nothing")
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

// cutOver opens the named topics for writing on this cluster, or all topics if none is named.
func (s *stepper) cutOver(cmd *cobra.Command, link string, named []string, body api.LinkCutover) (err error) {
	states := []string{"following", "draining", "sealed"}
	if !body.Cancel {
		states = append(states, "open")
	}
	if !body.Cancel && !s.dryRun {
		s.undo = ", and --cancel lets producers write at the source again"
	}
	if !body.Cancel && !body.Force {
		items, _ := s.account(cmd, link, named, s.waitMax) // ignore errors: the cutover waits for the source, and checks again when it ends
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
		rows := lists.Map(p.Cutovers, func(at api.CutoverPartition) []string { return output.Row(at.Topic, at.Partition, at.Offset) })
		if rows != nil {
			out.Table([]string{"TOPIC", "PARTITION", "CUTOVER"}, rows)
			out.Printf("the topics are open for writing; start their clients with the address of this cluster")
		} else if p.Did == nil {
			out.Printf("nothing to cancel: no cutover of these topics has changed anything. If one is still verifying, stop it with Ctrl-C")
		}
		return out.Err
	}), failed)
}

// stillFollowing returns an error that names the topics which the link still copies because it
// found them after the command began.
func stillFollowing(cmd *cobra.Command, c *connect.ClusterFlags, link string) error {
	topics, err := inStates(cmd, c, link, "following")
	if err != nil {
		return fmt.Errorf("cannot tell whether the source has new topics: %w", err)
	}
	if topics != nil {
		return fmt.Errorf("these topics are new, and still follow the source; repeat the command: %s", human.List(topics, 5))
	}
	return nil
}

func newBack(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "back TOPIC...",
		Short: "Undo a cutover: copy the new records back to the source",
		Long: `Move topics back to the source. Stop their producers and consumers first.

The command blocks writes here, and allows them at the source again. It then
copies the records committed since the cutover, and consumer offsets. Records
can get different offsets at the source; the command says where. After any
failure, run it again to continue.

The command lists each topic, group and schema as returned, left out or failed.
Without --force, it refuses to start if a group's offsets cannot be copied back.`,
		Example: `  chronik link back orders payments`,
	}
	var body api.LinkReturn
	s, f := addStepFlags(cmd, c), cmd.Flags()
	all, name := f.Bool("all", false, "all topics of the link that were opened"), f.String("link", "", linkHelp)
	f.BoolVar(&body.Cancel, "cancel", false, "cancel an incomplete 'link back': allow writes here, and block them at the source again")
	f.BoolVar(&body.Force, "force", false, "move the topics back even if the source has new records, has active groups, may keep deleted keys, cannot take some offsets, or has no ACL that lets the link write")
	f.BoolVar(&s.dryRun, "dry-run", false, "show what would be done, and change nothing")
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
		// Ignore errors: the move back waits for the source, and repeats this check at its end.
		items, _ := s.account(cmd, link, body.Topics, 0)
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

func newVerify(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "verify [TOPIC...]",
		Short: "Read both clusters again, and compare their records",
		Long: `Compare the offset, timestamp, key, value and headers of each record with the
source, and whether it is committed. For compacted topics, compare the last
value of each key. Producers may run meanwhile. The command fails if there is a
difference, and prints the first one of each partition. A later cutover compares
only the newer records.`,
		Example: `  chronik link verify
  chronik link verify orders payments`,
	}
	s, name := addStepFlags(cmd, c), cmd.Flags().String("link", "", linkHelp)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		link, err := linkOf(cmd, c, args, len(args) == 0, *name)
		if err != nil {
			return err
		}
		var whole api.LinkProgress
		var failed error
		// Check the whole link before listing its topics, because the check waits for new topics.
		if len(args) == 0 {
			failed = s.settle(cmd, &whole, link, nil, true)
		}
		topics, err := topicsOf(cmd, c, link, args)
		if err != nil {
			return cmp.Or(failed, err)
		}
		p, err := s.run(cmd, linkPath(link)+"/verify", func(previous *api.LinkProgress) any {
			return api.LinkVerification{Topics: topics, Run: previous.Run}
		})
		if err != nil {
			return err
		}
		differ := 0
		for _, r := range p.Compared {
			if r.Difference != "" {
				differ++
			}
		}
		p.Account = whole.Account
		err = c.Print(cmd, p, func(w io.Writer) error {
			return cmp.Or(printAccount(w, p.Account), printCompared(w, p.Compared, differ == 0))
		})
		if err == nil && differ > 0 {
			err = fmt.Errorf("found a difference in %d of %s", differ, human.Count(len(p.Compared), "partition"))
		}
		return errors.Join(err, failed)
	}
	return cmd
}

func printCompared(w io.Writer, all []api.ComparedPartition, equal bool) error {
	var rows [][]string
	var notes []string
	records, newer := 0, 0
	for _, r := range all {
		result, hash := "equal", r.Hash[:min(len(r.Hash), 16)]
		switch {
		case r.Difference != "":
			result, hash, notes = "differs", "-", append(notes, fmt.Sprintf("%s/%d: %s", r.Topic, r.Partition, r.Difference))
		case r.Compacted:
			result = "equal by key"
		}
		if r.Difference == "" && r.SourceStart < r.From {
			notes = append(notes, fmt.Sprintf("%s/%d: offsets %d to %d were not compared: only the source had them", r.Topic, r.Partition, r.SourceStart, r.From-1))
		}
		if r.Difference == "" && r.SourceEnd > r.To {
			result, newer = fmt.Sprintf("%s; %d more at the source", result, r.SourceEnd-r.To), newer+int(r.SourceEnd-r.To)
		}
		records += int(r.Records)
		rows = append(rows, output.Row(r.Topic, r.Partition, r.From, r.To, r.Records, r.Committed, hash, result))
	}
	out := output.Lines{W: w}
	out.Table([]string{"TOPIC", "PARTITION", "FROM", "TO", "RECORDS", "COMMITTED", "SHA-256", "RESULT"}, rows)
	for _, note := range notes {
		out.Printf("%s", note)
	}
	if equal {
		out.Printf("no difference in %s of %s", human.Count(records, "record"), human.Count(len(all), "partition"))
	}
	if newer > 0 {
		out.Printf("not compared: %s that the source has beyond these; `chronik link status` says whether they are being copied", human.Count(newer, "offset"))
	}
	return out.Err
}
