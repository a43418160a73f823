package finding

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// Severity says how much a finding matters.
type Severity string

// The severities.
const (
	Blocker Severity = "error"   // the topics cannot be migrated until this is fixed
	Warning Severity = "warning" // clients may notice, unless the operator acts
	Notice  Severity = "note"    // a difference by design
)

// Finding is something that a link does not copy, or that differs between the two clusters.
type Finding struct {
	Severity Severity `json:"severity"`
	About    string   `json:"about"` // such as "topics" or "acls"
	Text     string   `json:"text"`
}

// List collects findings.
type List []Finding

// Add adds a finding.
func (f *List) Add(s Severity, about, format string, args ...any) {
	*f = append(*f, Finding{s, about, fmt.Sprintf(format, args...)})
}

// Tally groups names by a statement about them, so that thousands of names yield one finding.
type Tally map[string][]string

// Add notes that a statement applies to a name.
func (t Tally) Add(statement, name string) { t[statement] = append(t[statement], name) }

// AddAll adds a finding for each statement. format gets the statement, then the names.
func (f *List) AddAll(s Severity, about, format string, t Tally) {
	const statementsMax = 50
	for i, statement := range slices.Sorted(maps.Keys(t)) {
		if i == statementsMax {
			f.Add(s, about, "and %d more like these", len(t)-i)
			break
		}
		f.Add(s, about, format, statement, SomeOf(t[statement]))
	}
}

// SomeOf lists the first names in sorted order, each once.
func SomeOf(names []string) string { return Some(lists.Set(names)) }

// Some joins the first few names for a message.
func Some(names []string) string { return human.List(names, 10) }

// Refusal returns a permanent error.
func Refusal(format string, args ...any) error { return kafka.ErrPolicyViolation.With(format, args...) }

// Lasting reports whether an error of either cluster is permanent.
func Lasting(err error) bool {
	code := kafka.CodeOf(err)
	if e, ok := errors.AsType[*kerr.Error](err); ok {
		code = e.Code
	}
	return slices.ContainsFunc([]*kerr.Error{
		kerr.PolicyViolation, kerr.InvalidRequest, kerr.InvalidTxnState, kerr.UnsupportedVersion, kerr.SaslAuthenticationFailed,
		kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed,
		kerr.MessageTooLarge, kerr.RecordListTooLarge, kerr.InvalidRecord, kerr.InvalidTimestamp,
	}, func(e *kerr.Error) bool { return e.Code == code })
}

// Text returns an error's message without the name of its Kafka error code.
func Text(err error) string {
	if e, ok := errors.AsType[*kafka.Error](err); ok && e.Msg != "" {
		return strings.Replace(err.Error(), e.Name+": ", "", 1)
	}
	return err.Error()
}

// ReasonOf returns an error's message, and "" for nil.
func ReasonOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
