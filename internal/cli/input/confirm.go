package input

import (
	"bufio"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/cli/output"
)

// Question asks a person before a command deletes records.
type Question struct {
	cmd *cobra.Command
	yes *bool
}

// AddQuestion adds --yes to a command.
func AddQuestion(cmd *cobra.Command) Question {
	return Question{cmd, cmd.Flags().Bool("yes", false, "on a terminal, do not ask before deleting records")}
}

// Due reports whether a person is there to be asked. A program that was started from a terminal
// often passes that on as the input, and captures or discards the rest. It would wait forever for
// the answer to a question that nobody sees.
func (q Question) Due() bool {
	return !*q.yes && output.IsTerminal(q.cmd.InOrStdin()) && output.IsTerminal(q.cmd.ErrOrStderr())
}

// Ask calls [Confirm] if the question is due.
func (q Question) Ask(purpose string) error {
	if !q.Due() {
		return nil
	}
	return Confirm(q.cmd, purpose)
}

// Confirm asks the user to type yes, and returns an error for any other answer. purpose completes
// "Type yes to".
func Confirm(cmd *cobra.Command, purpose string) error {
	_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "Type yes to %s: ", purpose)
	answer, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n') // without an answer, it is no
	if !strings.EqualFold(strings.TrimSpace(answer), "yes") {
		return errors.New("not confirmed; nothing was changed")
	}
	return nil
}
