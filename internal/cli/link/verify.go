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

func newVerify(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "verify [TOPIC...]",
		Short: "Read both clusters again, and compare their records",
		Long: `Compare the offset, timestamp, key, value and headers of each record with the
source, and whether it is committed. Of compacted topics, compare the last value
of each key. Producers may run meanwhile. The command fails if there is a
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
		if len(args) == 0 { // first, because it waits for new topics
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
			err = fmt.Errorf("found a difference in %d of %s", differ, output.Counted(len(p.Compared), "partition"))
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
		out.Printf("no difference in %s of %s", output.Counted(records, "record"), output.Counted(len(all), "partition"))
	}
	if newer > 0 {
		out.Printf("not compared: %s that the source has beyond these; `chronik link status` says whether they are being copied", output.Counted(newer, "offset"))
	}
	return out.Err
}
