package bucket

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// The kinds of errors.
var (
	ErrExists        = errors.New("the object exists")
	ErrNotFound      = errors.New("no such object")
	ErrChanged       = errors.New("the object was overwritten") // by another program: chronik never does so
	ErrUnavailable   = errors.New("the store is not available")
	ErrNotPermitted  = errors.New("permission denied")
	ErrMisconfigured = errors.New("the bucket is misconfigured")
	ErrTooLarge      = errors.New("the object is too large")
	ErrContent       = errors.New("the content could not be read") // from the reader passed to Create
)

// contentError is an error of the content that is written, as opposed to one of the store.
type contentError struct{ error }

func (e *contentError) Unwrap() error { return e.error }

var errLonger = &contentError{errors.New("it is longer than its size")}

// keyError is an invalid key.
type keyError struct{ error }

// Error is a failed operation.
type Error struct {
	Op     string // such as "create"
	Bucket string
	Key    string // "" if it concerns the whole bucket
	Kind   error  // one of the above
	Err    error  // the cause; may be nil
	Advice string // the next step; may be empty
	// RetryAfter is how long the store asks to wait, 0 if it does not say.
	RetryAfter time.Duration
}

func (e *Error) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s", e.Op, e.Bucket)
	if e.Key != "" {
		b.WriteString("/" + e.Key)
	}
	fmt.Fprintf(&b, ": %v", e.Kind)
	if e.Err != nil {
		fmt.Fprintf(&b, ": %v", e.Err)
	}
	if e.Advice != "" {
		b.WriteString("; " + e.Advice)
	}
	return b.String()
}

// IsError reports whether err comes from a failed bucket operation. If a decoder that reads from a
// bucket returns any other error, the content is damaged.
func IsError(err error) bool {
	_, ok := errors.AsType[*Error](err)
	return ok
}

// Unwrap makes errors.Is true for the kind and the cause.
func (e *Error) Unwrap() []error {
	if e.Err == nil {
		return []error{e.Kind}
	}
	return []error{e.Kind, e.Err}
}
