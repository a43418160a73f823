package output

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// Clients choose the names of groups, users and clients, and a control character in a name could
// clear the operator's screen or forge a line. Two things prevent that. All output of commands
// passes [Clean]. That cannot tell a name's newline from the end of a line, so the functions that
// print also apply [Printable] to their operands.

// isControl also counts the characters that embed, override or isolate a direction of writing:
// they can reverse the rest of a line.
func isControl(r rune) bool {
	return unicode.IsControl(r) || (r >= '\u202a' && r <= '\u202e') || (r >= '\u2066' && r <= '\u2069')
}

// Clean is a writer that replaces control characters other than line ends and tabs. JSON stays
// exact: it never has the characters below space, and the others become its escapes.
type Clean struct{ To io.Writer }

func (c Clean) Write(b []byte) (int, error) {
	cleaned := make([]byte, 0, len(b))
	for rest := b; len(rest) > 0; {
		r, size := utf8.DecodeRune(rest)
		switch {
		case !isControl(r), r == '\n', r == '\t', bytes.HasPrefix(rest, []byte("\r\n")):
			cleaned = append(cleaned, rest[:size]...)
		case r < ' ':
			cleaned = append(cleaned, '?')
		default:
			cleaned = fmt.Appendf(cleaned, `\u%04x`, r)
		}
		rest = rest[size:]
	}
	if _, err := c.To.Write(cleaned); err != nil {
		return 0, err
	}
	return len(b), nil
}

// Raw returns a command's output without [Clean]. It is for records, which must stay exact, and for
// the command's own control of the terminal.
func Raw(w io.Writer) io.Writer {
	if c, ok := w.(Clean); ok {
		return c.To
	}
	return w
}

// Printable replaces the control characters in a line, including newlines.
func Printable(line string) string {
	return strings.Map(func(r rune) rune {
		if isControl(r) && r != '\t' {
			return '?'
		}
		return r
	}, line)
}

// operand is a string that is printed through [Printable], unless its verb quotes it.
type operand string

func (o operand) Format(f fmt.State, verb rune) {
	text := string(o)
	if verb != 'q' {
		text = Printable(text)
	}
	_, _ = fmt.Fprintf(f, fmt.FormatString(f, verb), text) // f is a buffer
}

// cleanOperands keeps each operand on one line, except errors, which may have several.
func cleanOperands(args []any) {
	for i, arg := range args {
		switch arg := arg.(type) {
		case string:
			args[i] = operand(arg)
		case error:
			if text := fmt.Sprint(arg); strings.Contains(text, "\n") {
				args[i] = errors.New(indentQuoted(text, arg))
			}
		case fmt.Stringer:
			if text := fmt.Sprint(arg); strings.Contains(text, "\n") {
				args[i] = operand(text)
			}
		}
	}
}

// ErrorText returns the text of a command's error. It may have several lines, but none that begins
// within one of the command's arguments, or unindented within a node's message.
func ErrorText(err error, args []string) string {
	text := err.Error()
	for _, arg := range args {
		if _, value, ok := strings.Cut(arg, "="); ok && strings.HasPrefix(arg, "-") {
			arg = value
		}
		if strings.TrimSpace(arg) != "" { // a separator may be a newline
			text = strings.ReplaceAll(text, arg, Printable(arg))
		}
	}
	return indentQuoted(text, err)
}

// Indented indents the further lines of a node's message. Some messages are lists, so their
// newlines must stay, but one in a name must not begin what looks like a line of the command.
func Indented(message string) string { return strings.ReplaceAll(message, "\n", "\n  ") }

// indentQuoted applies [Indented] to the messages of nodes that text has from err.
func indentQuoted(text string, err error) string {
	switch err := err.(type) {
	case *api.StatusError:
		return strings.ReplaceAll(text, err.Text, Indented(err.Text))
	case *kafka.Error:
		return strings.ReplaceAll(text, err.Msg, Indented(err.Msg))
	case interface{ Unwrap() error }:
		return indentQuoted(text, err.Unwrap())
	case interface{ Unwrap() []error }:
		for _, part := range err.Unwrap() {
			text = indentQuoted(text, part)
		}
	}
	return text
}
