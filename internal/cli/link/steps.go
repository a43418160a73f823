package link

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

const (
	// noteEvery is the time between two notes on the same step.
	noteEvery = 10 * time.Second
	// restartsMax is how often a step may read from its start again and count that as progress.
	restartsMax = 10
)

// stepper repeats the request of a verification, a cutover or a return until its last step.
type stepper struct {
	c       *connect.ClusterFlags
	waitMax time.Duration
	dryRun  bool
	back    bool   // the command is a return
	undo    string // says how to take back what was done so far
}

func addStepFlags(cmd *cobra.Command, c *connect.ClusterFlags) *stepper {
	s := &stepper{c: c}
	cmd.Flags().DurationVar(&s.waitMax, "max-wait", 5*time.Minute, "give up after this time without reading or completing a step")
	c.AddJSON(cmd)
	return s
}

// run returns the last response, with the changes and warnings of all. It prints these as they
// arrive. body returns the next request's body.
func (s *stepper) run(cmd *cobra.Command, path string, body func(previous *api.LinkProgress) any) (*api.LinkProgress, error) {
	last := &api.LinkProgress{}
	var bytes int64
	seen, restarts := map[string]bool{}, 0
	for moved, noted := time.Now(), (time.Time{}); ; {
		result, err := send(cmd, s.c, request{method: http.MethodPost, path: path, body: body(last), dryRun: s.dryRun})
		switch status := api.Status(err); {
		case err == nil && result.Progress == nil:
			return nil, errors.New("the node's response has no progress; is it a node of this release?")
		case err == nil:
			if err := s.print(cmd, last, result.Progress); err != nil {
				return nil, err
			}
			last = result.Progress
		case cmd.Context().Err() != nil:
			if s.undo != "" {
				output.Note(cmd, "interrupted; the same command continues from here%s", s.undo)
			}
			return nil, err
		case status > 0 && status < http.StatusInternalServerError:
			return nil, err
		default: // another node continues
			last.Waits = err.Error()
			time.Sleep(500 * time.Millisecond)
		}
		if last.Step == api.LinkStepDone {
			return last, nil
		}
		if last.Bytes < bytes {
			restarts++
		}
		if !seen[last.Step] {
			moved, seen[last.Step], restarts = time.Now(), true, 0
		} else if last.Bytes > bytes && restarts <= restartsMax {
			moved = time.Now()
		}
		if bytes = last.Bytes; s.dryRun && err == nil && last.Step != "verify" || time.Since(moved) > s.waitMax {
			return nil, fmt.Errorf("%s; the same command continues from here%s", output.Printable(waiting(last)), s.undo)
		}
		if time.Since(noted) >= noteEvery {
			noted = time.Now()
			output.Note(cmd, "%s", output.Printable(waiting(last)))
		}
	}
}

func waiting(p *api.LinkProgress) string {
	if p.Bytes > 0 && (p.Step == "verify" || p.Step == "copy") {
		return fmt.Sprintf("%s: %s (%s so far)", p.Step, p.Waits, output.Size(p.Bytes))
	}
	return strings.TrimPrefix(p.Step+": "+p.Waits, ": ")
}

// print prints what is new in next, and adds to next what the earlier responses have said.
func (s *stepper) print(cmd *cobra.Command, before, next *api.LinkProgress) error {
	out := output.Lines{W: cmd.OutOrStdout()}
	for _, what := range next.Did {
		if !slices.Contains(before.Did, what) {
			if before.Did = append(before.Did, what); !s.c.JSON {
				out.Printf("%s", what)
			}
		}
	}
	for _, what := range next.Warnings {
		if !slices.Contains(before.Warnings, what) {
			before.Warnings = append(before.Warnings, what)
			output.Note(cmd, "warning: %s", output.Printable(what))
		}
	}
	next.Did, next.Warnings = before.Did, before.Warnings
	return out.Err
}

// linkOf returns the link of a command's arguments.
func linkOf(cmd *cobra.Command, c *connect.ClusterFlags, topics []string, all bool, name string) (string, error) {
	switch {
	case all == (len(topics) > 0):
		return "", exit.Usagef("want either topics or --all")
	case all:
		l, err := theLink(cmd, c, strings.Fields(name))
		return l.Name, err
	case name != "":
		return name, nil
	}
	status, err := statusOfTopic(cmd, c, topics[0])
	if err != nil {
		return "", err
	}
	return status.Link.Name, nil
}

// topicsOf returns the named topics, or with none those of the link that have one of the states.
func topicsOf(cmd *cobra.Command, c *connect.ClusterFlags, link string, named []string, states ...string) ([]string, error) {
	if len(named) > 0 {
		return named, nil
	}
	topics, err := inStates(cmd, c, link, states...)
	if err == nil && topics == nil {
		err = fmt.Errorf("link %s has no such topic; see `chronik link status`", link)
	}
	return topics, err
}

// inStates returns the topics of a link that have one of the states; without states, all.
func inStates(cmd *cobra.Command, c *connect.ClusterFlags, link string, states ...string) (topics []string, err error) {
	var status api.LinkStatusView
	err = c.Get(cmd.Context(), linkPath(link)+"?partitions=false", &status)
	for _, t := range status.Topics {
		if states == nil || slices.Contains(states, t.State) {
			topics = append(topics, t.Name)
		}
	}
	return topics, err
}

const linkHelp = "the `NAME` of the link, if there are several"
