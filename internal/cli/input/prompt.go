package input

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"chronik/internal/base/textfile"
	"chronik/internal/cli/output"
)

// EnvNewPassword is the environment variable with the password that `chronik user` sets.
const EnvNewPassword = "CHRONIK_NEW_PASSWORD"

// NewPassword reads the password to set from the file that an option names, the environment or
// standard input. It is never an argument, which other users of the machine could see.
func NewPassword(cmd *cobra.Command, file, option string) (string, error) {
	text, from := os.Getenv(EnvNewPassword), EnvNewPassword
	switch {
	case file != "":
		data, err := os.ReadFile(file)
		if err == nil {
			data, err = textfile.Decode(data)
		}
		if err != nil {
			return "", fmt.Errorf("%s: %w", option, err)
		}
		text, from = string(data), file
	case text == "":
		var line string
		var err error
		if terminal, _ := cmd.InOrStdin().(*os.File); output.IsTerminal(terminal) {
			line, err = askPassword(terminal, cmd.ErrOrStderr())
		} else {
			line, err = bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return "", fmt.Errorf("read the password from standard input: %w", err)
		}
		text, from = line, "standard input"
	}
	if text = PasswordIn(text); text == "" {
		return "", fmt.Errorf("the first line of %s has no password: use %s, standard input or %s", from, option, EnvNewPassword)
	}
	return text, nil
}

// PasswordIn returns the password in the text of a file or another source.
func PasswordIn(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return strings.TrimSuffix(line, "\r")
}

// askPassword reads a line from a terminal without echoing it. An interrupt ends the prompt, so
// that the terminal shows later input again.
func askPassword(terminal *os.File, out io.Writer) (_ string, err error) {
	ctx, stop := UntilInterrupted(context.Background())
	defer stop()
	fd := int(terminal.Fd())
	before, err := term.MakeRaw(fd) // before the prompt, or a quick answer would be echoed
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, term.Restore(fd, before)) }()
	screen := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{&typing{from: terminal}, out}, "")
	type answer struct {
		line string
		err  error
	}
	read := make(chan answer, 1)
	go func() {
		line, err := screen.ReadPassword("password: ")
		read <- answer{line, err}
	}()
	select {
	case a := <-read:
		if !errors.Is(a.err, io.EOF) { // Ctrl-C or Ctrl-D
			return a.line, a.err
		}
	case <-ctx.Done():
	}
	return "", errors.New("interrupted")
}

var errUntypable = errors.New("the prompt takes only UTF-8 without tabs: use a file or " + EnvNewPassword)

// typing fails at the end of a line with bytes that the line editor of package term would drop, so
// that nobody sets another password than the one they typed.
type typing struct {
	from  io.Reader
	typed []byte
}

func (t *typing) Read(p []byte) (int, error) {
	n, err := t.from.Read(p)
	t.typed = append(t.typed, p[:n]...)
	end := bytes.IndexAny(t.typed, "\r\n")
	if end >= 0 && (bytes.ContainsRune(t.typed[:end], '\t') || !utf8.Valid(t.typed[:end])) {
		return 0, errUntypable
	}
	return n, err
}

// Question asks a person before a command deletes records.
type Question struct {
	cmd *cobra.Command
	yes *bool
}

// AddQuestion adds --yes to a command.
func AddQuestion(cmd *cobra.Command) Question {
	return Question{cmd, cmd.Flags().Bool("yes", false, "on a terminal, do not ask before deleting records")}
}

// Due reports whether a person can see and answer the question. A terminal on standard input is not
// enough: a program often passes its terminal on, but captures or discards the output. The command
// would then wait forever for the answer to a question that nobody sees.
func (q Question) Due() bool {
	return !*q.yes && output.IsTerminal(q.cmd.InOrStdin()) && output.IsTerminal(q.cmd.ErrOrStderr())
}

// Answered reports whether --yes was given.
func (q Question) Answered() bool { return *q.yes }

// Ask calls [Confirm] if a person can answer the question; see [Question.Due].
func (q Question) Ask(purpose string) error {
	if !q.Due() {
		return nil
	}
	return Confirm(q.cmd, purpose)
}

// Confirm asks the user to type yes, and returns an error for any other answer. purpose completes
// "Type yes to".
func Confirm(cmd *cobra.Command, purpose string) error {
	_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "Type yes to %s: ", output.Printable(purpose))
	answer, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n') // no answer counts as no
	if !strings.EqualFold(strings.TrimSpace(answer), "yes") {
		return errors.New("not confirmed; nothing was changed")
	}
	return nil
}

// UntilInterrupted returns a context that ends at SIGINT or SIGTERM. Until stop is called, these
// signals do not end the process.
func UntilInterrupted(ctx context.Context) (_ context.Context, stop context.CancelFunc) {
	return signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
}
