package console

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"sync"

	"chronik/internal/node/http/api"
)

// A browser can confirm an action long after its dry run, and more than once. This file keeps such
// a confirmation from doing what the visitor has not seen. A POST without the hidden fields "basis"
// and "once" is not from a page, and is not checked.

// subjectOf returns the topic that an action applies to; the zero value if there is none.
func subjectOf(r *request, f *form) api.TopicView {
	if f.Direct || r.param("topic") == "" {
		return api.TopicView{}
	}
	return load[api.TopicView](r, v1("topics", r.param("topic"))).Value // the action reports an error
}

// basisOf returns a digest of what a dry run says, and of the identity of its topic.
func basisOf(f *form, c change, topic api.TopicView) string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q", f.Intro, c.Will, topic.ID)))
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
		sync.Mutex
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
