package connect

import "chronik/internal/base/acl"

// NeedError is the error of a step, with the right that the step needs.
type NeedError struct {
	error
	Right    string // as `chronik acl` takes it
	Resource acl.Resource
	Name     string
}

func (e *NeedError) Unwrap() error { return e.error }

// Needs notes the right to name if err is a refusal by access control. It is for commands that need
// different rights on resources of one type. It returns nil for nil.
func Needs(err error, right string, resource acl.Resource, name string) error {
	if err == nil {
		return nil
	}
	return &NeedError{err, right, resource, name}
}
