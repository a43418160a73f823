package console

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"

	"chronik/internal/base/contain"
	"chronik/internal/node/http/api"
)

// A browser can confirm an action long after its dry run, and more than once. The functions below
// refuse a confirmation whose dry run is out of date, or that was sent before. A POST without the
// hidden fields "basis" and "once" is not from a page, and is not checked.

// subjectOf returns the topic that an action applies to; the zero value if there is none.
func subjectOf(r *request, f *form) api.TopicView {
	if f.Direct || r.param("topic") == "" {
		return api.TopicView{}
	}
	return load[api.TopicView](r, v1("topics", r.param("topic"))).Value // ignore errors: the action itself reports them
}

// basis returns a digest of a dry run's text, of the identity of its topic and, once it has run, of
// what it has shown.
func (v *actionView) basis(hasRun bool) string {
	var shown any
	if hasRun && v.Planned.Shown != nil {
		shown = v.Planned.Shown()
	}
	return fmt.Sprintf("%x", sha256.Sum256(plainJSON([]any{v.Intro, v.Planned.Will, v.Topic.ID, shown})))
}

// checkConfirmation returns why a confirmation must not be applied.
func checkConfirmation(r *request, view *actionView) error {
	switch posted := r.PostForm; {
	case posted.Get("retyped") != view.Retype:
		return statusError(http.StatusBadRequest, "nothing was changed: type %s to confirm", view.Retype)
	case posted.Has("once") && !r.console.sent.add(r.with()+" "+posted.Encode()):
		return statusError(http.StatusConflict,
			"this form was sent before, and was not applied again: check the result before you repeat it")
	case posted.Has("basis") && posted.Get("basis") != view.Basis:
		return statusError(http.StatusConflict,
			"nothing was changed, because the dry run is out of date: check this new one")
	}
	return nil
}

// sentMax is the number of confirmations that a node remembers.
const sentMax = 1024

// sentForms has the digests of the latest confirmations. The zero value is ready.
type sentForms struct {
	mu struct {
		contain.Mutex
		digests [][sha256.Size]byte // the oldest first
	}
}

// add remembers a form, and reports whether the form is new.
func (s *sentForms) add(form string) bool {
	digest := sha256.Sum256([]byte(form))
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.Contains(s.mu.digests, digest) {
		return false
	}
	s.mu.digests = append(s.mu.digests[max(0, len(s.mu.digests)+1-sentMax):], digest)
	return true
}
