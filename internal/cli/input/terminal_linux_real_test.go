//go:build integration && linux

package input

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"chronik/internal/cli/output"
)

// openTerminal returns a terminal for a program, and the end at which a person sits.
func openTerminal(t *testing.T) (program, person *os.File) {
	t.Helper()
	person, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { _ = person.Close() })
	number, err := unix.IoctlGetInt(int(person.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(person.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	if program, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = program.Close() })
	return program, person
}

func TestPasswordIsHidden(t *testing.T) {
	program, person := openTerminal(t)
	if !output.IsTerminal(program) {
		t.Fatal("it is no terminal")
	}
	answer := make(chan string, 1)
	go func() {
		line, err := askPassword(program, program)
		answer <- fmt.Sprintf("%q %v", line, err)
	}()
	screen := bufio.NewReader(person)
	if prompt, err := screen.ReadString(' '); err != nil || prompt != "password: " {
		t.Fatalf("%q, %v", prompt, err)
	}
	if _, err := person.WriteString("secret\n"); err != nil {
		t.Fatal(err)
	}
	if got := <-answer; got != `"secret\n" <nil>` {
		t.Error(got)
	}
	if after, err := unix.IoctlGetTermios(int(program.Fd()), getTermios); err != nil || after.Lflag&unix.ECHO == 0 {
		t.Errorf("the terminal does not show later input: %v", err)
	}
	_ = program.Close()
	if shown, _ := io.ReadAll(screen); string(shown) != "\r\n" { // the error means that the other end is closed
		t.Errorf("the terminal shows %q", shown)
	}
}
