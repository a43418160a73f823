package schemas

import (
	"errors"
	"fmt"
)

// Code is an error code of Confluent's REST API. Its first three digits are the HTTP status.
type Code int

// The codes.
const (
	SubjectNotFound    Code = 40401
	VersionNotFound    Code = 40402
	SchemaNotFound     Code = 40403
	SubjectDeleted     Code = 40404
	SubjectNotDeleted  Code = 40405
	VersionDeleted     Code = 40406
	VersionNotDeleted  Code = 40407
	ConfigNotFound     Code = 40408
	ModeNotFound       Code = 40409
	Incompatible       Code = 409 // newer registries say 40901, which clients do not know
	InvalidSchema      Code = 42201
	InvalidVersion     Code = 42202
	InvalidConfig      Code = 42203
	InvalidMode        Code = 42204
	NotPermitted       Code = 42205
	Referenced         Code = 42206
	IDMismatch         Code = 42207
	InvalidSubject     Code = 42208
	TooLarge           Code = 42209
	InvalidRuleSet     Code = 42210
	ContextNotEmpty    Code = 42211
	StoreFailed        Code = 50001
	TimedOut           Code = 50002
	ForwardingFailed   Code = 50003
	NoLeader           Code = 50004
	ServiceUnavailable Code = 50301
)

// Status returns the HTTP status of the code.
func (c Code) Status() int {
	for c >= 1000 {
		c /= 10
	}
	return int(c)
}

// With returns an error with the code.
func (c Code) With(format string, args ...any) *Error {
	return &Error{Code: c, Message: fmt.Sprintf(format, args...)}
}

// Error is an error response of the REST API.
type Error struct {
	Code    Code   `json:"error_code"`
	Message string `json:"message"`
}

func (e *Error) Error() string { return e.Message }

// CodeOf returns the code of an *Error, and 0 for other errors.
func CodeOf(err error) Code {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return 0
}

// Some clients recognize these errors by the beginning of Confluent's message.

func subjectNotFound(subject string) error {
	return SubjectNotFound.With("Subject '%s' not found.", subject)
}

func versionNotFound(version int32) error {
	return VersionNotFound.With("Version %d not found.", version)
}
