package link

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/api"
)

func newList(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the links", Example: "  chronik link list", Args: cobra.NoArgs}
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var all api.LinksView
		if err := c.Get(cmd.Context(), "/v1/links", &all); err != nil {
			return err
		}
		var rows [][]string
		for _, l := range all.Links {
			topics := 0
			for _, n := range l.States {
				topics += n
			}
			rows = append(rows, output.Row(l.Name, strings.Join(l.Source, ","), topics, l.States["open"], l.Stopped, l.Paused))
		}
		return c.PrintList(cmd, all.Links, []string{"LINK", "SOURCE", "TOPICS", "OPEN", "STOPPED", "PAUSED"}, rows)
	}
	return cmd
}

func newStatus(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use: "status [LINK]", Short: "Show how far the topics of a link are behind, and why partitions have stopped",
		Example: "  chronik link status", Args: cobra.MaximumNArgs(1),
	}
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		l, err := theLink(cmd, c, args)
		if err != nil {
			return err
		}
		var status api.LinkStatusView
		if err := c.Get(cmd.Context(), linkPath(l.Name), &status); err != nil {
			return err
		}
		return c.Print(cmd, status, func(w io.Writer) error { return printStatus(w, &status) })
	}
	return cmd
}

func printStatus(w io.Writer, s *api.LinkStatusView) error {
	var rows [][]string
	notes := s.Problems
	for _, t := range s.Topics {
		var records, bytes int64
		stopped, known := 0, true
		for _, p := range t.Partitions {
			if p.LagRecords != nil {
				records, bytes = records+*p.LagRecords, bytes+p.LagBytes
			}
			if known = known && p.LagRecords != nil; p.Stopped != "" {
				stopped++
			}
			if p.Waits != "" {
				notes = append(notes, fmt.Sprintf("%s/%d: %s", t.Name, p.Partition, p.Waits))
			}
		}
		if known {
			rows = append(rows, output.Row(t.Name, t.State, len(t.Partitions), stopped, records, output.Size(bytes)))
		} else {
			rows = append(rows, output.Row(t.Name, t.State, len(t.Partitions), stopped, "-", "-"))
		}
	}
	_, err := fmt.Fprintln(w, output.Printable(fmt.Sprintf("link %s copies cluster %s at %s", s.Link.Name, s.Link.Cluster, strings.Join(s.Link.Source, ","))))
	if err == nil {
		err = output.Table(w, []string{"TOPIC", "STATE", "PARTITIONS", "STOPPED", "LAG", "BYTES"}, rows)
	}
	for i := 0; i < len(notes) && err == nil; i++ {
		_, err = fmt.Fprintln(w, output.Printable(notes[i]))
	}
	return err
}
