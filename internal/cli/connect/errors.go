package connect

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/acl"
)

// refusalError is an error code with the broker's message in place of the general description.
type refusalError struct {
	code error // of kerr
	text string
}

func (e refusalError) Error() string { return e.text }

func (e refusalError) Unwrap() error { return e.code }

// WithMessage adds the broker's message to an error.
func WithMessage(err error, message string) error {
	if message == "" {
		return err
	}
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return refusalError{code, code.Message + ": " + message}
	}
	return fmt.Errorf("%w: %s", err, message)
}

// TopicError describes a request that a broker refused. message is the broker's, if it sent one.
func TopicError(what, topic string, err error, message string) error {
	return fmt.Errorf("%s %s: %w", what, topic, WithMessage(err, message))
}

// RefusedBy returns the error of a response, with its message if it has one.
func RefusedBy(code int16, text *string) error {
	err := kerr.ErrorForCode(code)
	if err == nil || text == nil || *text == "" {
		return err
	}
	return refusalError{err, *text}
}

// NeedError is an authorization error, with the permission that the failed step needs.
type NeedError struct {
	error
	Right    string // as `chronik acl` takes it
	Resource acl.Resource
	Name     string
}

func (e *NeedError) Unwrap() error { return e.error }

// Needs attaches the missing permission to err if it is an authorization error. It is for commands
// that need different permissions on resources of one type. It returns nil for nil.
func Needs(err error, right string, resource acl.Resource, name string) error {
	if err == nil {
		return nil
	}
	return &NeedError{err, right, resource, name}
}
