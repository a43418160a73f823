package console

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// fieldError is an error that may concern one field of a form.
type fieldError struct {
	field string
	error
}

func (e *fieldError) Unwrap() error { return e.error }

// badField refuses the value of a field or a parameter.
func badField(name, format string, args ...any) error {
	return &fieldError{name, statusError(http.StatusBadRequest, "%s: %s", name, fmt.Sprintf(format, args...))}
}

// fieldOf returns the field that an error concerns; "" for none.
func fieldOf(err error) string {
	if e, ok := errors.AsType[*fieldError](err); ok {
		return e.field
	}
	return ""
}

// labelled returns an error that begins with the label of its field instead of the field's name.
// labels has the label of each name; an empty label removes the name.
func labelled(err error, labels map[string]string) error {
	name := fieldOf(err)
	label, known := labels[name]
	if !known {
		return err
	}
	text, named := strings.CutPrefix(err.Error(), name+": ")
	if named && label != "" {
		text = label + ": " + text
	}
	return &fieldError{name, statusError(statusOf(err), "%s", text)}
}

// formNames maps the fields of /v1 to those that forms have in their place.
var formNames = map[string]string{
	"compatibility": "level", "config": "value", "end_offset": "last", "key_schema": "key_format",
	"quotas": "quota", "to": "value", "users": "user",
}

// formPhrases rewrites the advice of /v1 that names fields of its requests.
var formPhrases = strings.NewReplacer(
	"set lost=true if it has failed permanently", `select "The node has failed permanently"`,
	"want a user, a client_id or an ip", "want a user, a client ID or an IP address",
	"must be true for force, uncommitted, timeout_ms and move_id", "select it, or undo the choices below it",
	", or none to pause until a resume", ", or leave it empty to pause until a resume",
	"with a reset without --running", "with a reset that does not move it while it runs",
	"with include_outdated or ", "with ",
	"with all_groups or ", "with ",
	"with the parameter partition=-1, the keys decide", "leave the partition empty to let the key decide",
)

// explain marks the field that an error concerns, and returns the error in the words of the form.
func (f *form) explain(err error) error {
	name, labels := fieldOf(err), map[string]string{}
	i := slices.IndexFunc(f.Fields, func(each field) bool { return each.Name == name })
	if other, renamed := formNames[name]; renamed && i < 0 && strings.HasPrefix(err.Error(), name+": ") {
		i = slices.IndexFunc(f.Fields, func(each field) bool { return each.Name == other })
		labels[name] = ""
	}
	if i >= 0 {
		f.Fields[i].Invalid = true
		labels[name] = f.Fields[i].Label
	}
	return statusError(statusOf(err), "%s", formPhrases.Replace(labelled(err, labels).Error()))
}
