package link

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// account asks what has become of all that the source has. It waits for up to patience for what
// the link is about to copy. topics are those that the command names; nil stands for all.
func (s *stepper) account(cmd *cobra.Command, link string, topics []string, patience time.Duration) ([]api.LinkItem, error) {
	for began, noted := time.Now(), time.Now(); ; {
		result, err := send(cmd, s.c, request{method: http.MethodPost, path: linkPath(link) + "/account", body: api.LinkAccounting{Topics: topics, Back: s.back}})
		if err != nil || result.Link == nil {
			return nil, err
		}
		items := result.Link.Account
		waiting := ofConcern(items, topics, api.LinkPending)
		if waiting == nil || ofConcern(items, topics, api.LinkFailed) != nil || time.Since(began) >= patience {
			return items, nil
		}
		if time.Since(noted) >= noteEvery {
			noted = time.Now()
			output.Note(cmd, "%s", waiting[0])
		}
		select {
		case <-cmd.Context().Done():
			return nil, cmd.Context().Err()
		case <-time.After(time.Second):
		}
	}
}

// ofConcern returns the lines of the items that have one of the outcomes. A command that names its
// topics leaves the other topics out.
func ofConcern(items []api.LinkItem, topics []string, outcomes ...string) (lines []string) {
	for _, it := range items {
		if slices.Contains(outcomes, it.Outcome) && (len(topics) == 0 || it.Part != "topics") {
			lines = append(lines, lineOf(it))
		}
	}
	return lines
}

// incomplete returns an error that names the items with one of the outcomes, if there are any.
func (s *stepper) incomplete(items []api.LinkItem, link string, topics []string, outcomes ...string) error {
	lines := ofConcern(items, topics, outcomes...)
	switch {
	case lines == nil:
		return nil
	case s.back:
		return fmt.Errorf("link %s cannot return all that it selects:\n%s\n"+
			"To do without these, use `chronik link update %[1]s` with --groups or --skip", link, strings.Join(lines, "\n"))
	}
	return fmt.Errorf("link %s has not copied all that it selects:\n%s\n"+
		"To do without these, use `chronik link update %[1]s` with --exclude, --groups or --skip", link, strings.Join(lines, "\n"))
}

// lineOf names all that has failed, and some of the rest.
func lineOf(it api.LinkItem) string {
	line := it.Part + ": " + it.Outcome
	switch {
	case it.Names == nil:
	case it.Outcome == api.LinkFailed:
		line = fmt.Sprintf("%s: %d %s (%s)", it.Part, len(it.Names), it.Outcome, strings.Join(it.Names, ", "))
	case it.Why == "":
		line = fmt.Sprintf("%s: %d %s", it.Part, len(it.Names), it.Outcome)
	default:
		line = fmt.Sprintf("%s: %d %s (%s)", it.Part, len(it.Names), it.Outcome, output.SomeOf(it.Names))
	}
	return output.Printable(strings.TrimSuffix(line+": "+it.Why, ": "))
}

func printAccount(w io.Writer, items []api.LinkItem) error {
	out := output.Lines{W: w}
	for _, it := range items {
		out.Printf("%s", lineOf(it))
	}
	return out.Err
}

// settle adds the account to the result of a step, and returns why the command fails. Without an
// account it fails only if sure is set: the source may be lost or switched off.
func (s *stepper) settle(cmd *cobra.Command, p *api.LinkProgress, link string, topics []string, sure bool) (err error) {
	patience, failures := s.waitMax, []string{api.LinkPending, api.LinkFailed}
	if s.back && s.dryRun { // everything that would be returned is pending
		patience, failures = 0, []string{api.LinkFailed}
	} else if !sure {
		patience = 0
	}
	if p.Account, err = s.account(cmd, link, topics, patience); err == nil {
		return s.incomplete(p.Account, link, topics, failures...)
	}
	verb := "copied"
	if s.back {
		verb = "returned"
	}
	err = fmt.Errorf("cannot tell whether link %s has %s all that it selects: %w", link, verb, err)
	if status := api.Status(err); sure && status != http.StatusNotFound && status != http.StatusMethodNotAllowed { // of an earlier release
		return err
	}
	output.Note(cmd, "warning: %v", err)
	return nil
}
