package search

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// receipts is a run of `chronik erasures`.
type receipts struct {
	searchFlags
	wait connect.Wait
}

// ErasuresCommand returns `chronik erasures`.
func ErasuresCommand() *cobra.Command {
	r := &receipts{}
	cmd := &cobra.Command{
		Use:   "erasures [ID]",
		Short: "List the erasures, or print the receipt of one",
		Long: `A receipt says who has erased how many records, and what each place still waits
for. It is complete once no replica, object in the bucket or table has them. Its
notes name what chronik could not search, and what it cannot reach.`,
		Example: `  chronik erasures
  chronik erasures 7 --wait`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return r.list(cmd)
			}
			id, err := strconv.ParseUint(args[0], 10, 63)
			if err != nil {
				return exit.Usagef("want the number of an erasure; `chronik erasures` lists them")
			}
			return r.show(cmd, id)
		},
	}
	r.ClusterFlags = connect.AddClusterFlags(cmd)
	r.AddJSON(cmd)
	r.wait.Wrap(cmd, "the erasure is complete; without an ID, until all are")
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	return cmd
}

func (r *receipts) get(cmd *cobra.Command, path string, response any) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), r.Timeout+connect.NodeTimeout)
	defer cancel()
	return withUpgrade(r.ClusterFlags.Get(ctx, path, response), http.MethodGet)
}

// unfinished returns the error that keeps --wait waiting.
func (r *receipts) unfinished(e *api.ErasureView) error {
	if !r.wait.On || e.State == api.ErasureComplete {
		return nil
	}
	return fmt.Errorf("erasure %d is not complete: %s", e.ID, e.Waiting())
}

func (r *receipts) list(cmd *cobra.Command) error {
	all := []api.ErasureView{}
	for path := "/v1/erasures?limit=1000"; ; {
		var page api.ErasuresView
		if err := r.get(cmd, path, &page); err != nil {
			return err
		}
		all = append(all, page.Erasures...)
		if page.Next == 0 {
			break
		}
		path = fmt.Sprint("/v1/erasures?limit=1000&before=", page.Next)
	}
	var rows [][]string
	var unfinished error
	for _, e := range all {
		rows = append(rows, output.Row(e.ID, e.Summary(), output.Time(e.Started), e.By, e.Records, e.Waiting()))
		if err := r.unfinished(&e); err != nil {
			unfinished = err
		}
	}
	if err := r.PrintList(cmd, all, []string{"ID", "STATE", "STARTED", "BY", "RECORDS", "WAITING"}, rows); err != nil {
		return err
	}
	return unfinished
}

func (r *receipts) show(cmd *cobra.Command, id uint64) error {
	var e api.ErasureView
	if err := r.get(cmd, fmt.Sprint("/v1/erasures/", id), &e); err != nil {
		return err
	}
	if err := r.Print(cmd, e, func(w io.Writer) error { return printReceipt(w, &e) }); err != nil {
		return err
	}
	return r.unfinished(&e)
}

func printReceipt(w io.Writer, e *api.ErasureView) error {
	out := output.Lines{W: w}
	line := func(name, text string) { out.Printf("%-9s %s", name, text) }
	state := e.Summary()
	if e.Completed != nil {
		state += " " + output.Time(*e.Completed)
	}
	out.Printf("erasure %d: %s", e.ID, state)
	line("started", output.Time(e.Started)+" by "+e.By)
	if len(e.Topics) == 0 {
		line("records", "none found")
	}
	for _, t := range e.Topics {
		line("topic", t.Topic+": "+human.Count(t.Records, "record"))
	}
	for _, p := range e.Places {
		if p.Done != nil {
			line(p.Name, "done "+output.Time(*p.Done))
		} else {
			line(p.Name, "waiting: "+p.Waiting)
		}
	}
	for _, note := range e.Notes {
		line("note", note)
	}
	return out.Err
}
