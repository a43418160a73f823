package output

import (
	"errors"
	"io"

	"github.com/spf13/cobra"
)

// report is the standard output of a command of [AddReport] that runs with --json. It drops the
// text, and collects the fields of one object.
type report struct {
	fields map[string]any
	begun  bool // a field was reported
}

func (*report) Write(b []byte) (int, error) { return len(b), nil }

// AddReport adds --json to a command that prints its results as it goes, and whose RunE is set.
// With the flag, the command prints one object at its end instead: the fields of [Report] and
// [ReportItem], and dry_run if it has that flag. lists are the fields that start as empty lists. A
// command that fails prints the object only if it has reported something.
func AddReport(cmd *cobra.Command, lists ...string) *cobra.Command {
	asJSON, run := cmd.Flags().Bool("json", false, "print JSON"), cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*asJSON {
			return run(cmd, args)
		}
		r := &report{fields: map[string]any{}}
		for _, name := range lists {
			r.fields[name] = []any{}
		}
		if dryRun, err := cmd.Flags().GetBool("dry-run"); err == nil {
			r.fields["dry_run"] = dryRun
		}
		out := cmd.OutOrStdout()
		cmd.SetOut(r)
		defer cmd.SetOut(out)
		err := run(cmd, args)
		if err != nil && !r.begun {
			return err
		}
		return errors.Join(err, JSON(out, r.fields))
	}
	return cmd
}

// Report sets a field of the object that [AddReport] prints. Without --json, it does nothing.
func Report(cmd *cobra.Command, field string, value any) {
	if r, ok := cmd.OutOrStdout().(*report); ok {
		r.fields[field], r.begun = value, true
	}
}

// ReportItem is like [Report], but appends to a list.
func ReportItem(cmd *cobra.Command, list string, item any) {
	if r, ok := cmd.OutOrStdout().(*report); ok {
		items, _ := r.fields[list].([]any)
		Report(cmd, list, append(items, item))
	}
}

// Progress returns the writer for text that a person needs while a command waits: standard output,
// unless that is kept for the object of [AddReport].
func Progress(cmd *cobra.Command) io.Writer {
	if _, ok := cmd.OutOrStdout().(*report); ok {
		return cmd.ErrOrStderr()
	}
	return cmd.OutOrStdout()
}

// Did returns the past tense of a verb, or "would" and the verb in a dry run.
func Did(dryRun bool, past, verb string) string {
	if dryRun {
		return "would " + verb
	}
	return past
}
