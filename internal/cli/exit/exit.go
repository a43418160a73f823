package exit

import "fmt"

// Exit codes, documented in `chronik help`.
const (
	OK      = 0
	Failure = 1 // the command failed
	Invalid = 2 // invalid flags, arguments or configuration: nothing was done
	Fatal   = 3 // a node stopped to protect its data, for example after a failed fsync
	Cut     = 4 // a signal interrupted the start, or a second signal or shutdown.max.ms cut the stop short
	Differs = 5 // apply --dry-run found a difference
	Missing = 6 // restore found objects of the backup missing or damaged
)

// Error is an error with an exit code.
type Error struct {
	Code int
	Err  error // nil if the command has already printed its error
}

func (e *Error) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit code %d", e.Code)
	}
	return e.Err.Error()
}

func (e *Error) Unwrap() error { return e.Err }

// With returns err with an exit code. err is nil if the command has printed its reason.
func With(code int, err error) error { return &Error{code, err} }

// Usage marks an error in flags, arguments or configuration, found before anything was done.
func Usage(err error) error { return &Error{Invalid, err} }

// Usagef is [Usage] of a formatted error.
func Usagef(format string, args ...any) error { return Usage(fmt.Errorf(format, args...)) }
