package httpapi

import (
	"errors"
	"net/http"
	"strconv"
	"sync/atomic"

	"chronik/internal/base/acl"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/auditlog"
)

// refusalCounts counts the responses with status 401 and 403.
type refusalCounts struct{ unauthenticated, forbidden, foreign atomic.Int64 }

func (c *refusalCounts) samples(out samples) {
	const name, help = "chronik_http_requests_refused_total", "HTTP requests without valid credentials, without the right, or from another site."
	out.counter(name, help, c.unauthenticated.Load(), "reason", "unauthenticated")
	out.counter(name, help, c.forbidden.Load(), "reason", "forbidden")
	out.counter(name, help, c.foreign.Load(), "reason", "foreign")
}

func clientOf(r *http.Request, principal string) *kafkaapi.Conn {
	client := &kafkaapi.Conn{Listener: "http", TLS: r.TLS != nil, Principal: principal, Remote: remote(r)}
	if callerOf(r).visitor {
		client.Listener = consoleListener
	}
	return client
}

// checkAccess returns a refusal if the client lacks a right.
func (c *Components) checkAccess(who *kafkaapi.Conn, o acl.Operation, resource acl.Resource, name string) error {
	err := c.API.CheckAccess(who, o, resource, name)
	if err == nil {
		return nil
	}
	r := refusalOf(err)
	r.event = auditlog.Event{Principal: who.Principal, Right: o.String(), Resource: kafkaapi.ResourceText(resource, clip(name))}
	return r
}

// refuseClient responds with an error. Metrics and the audit log record the errors that deny
// access.
func (s *Server) refuseClient(w http.ResponseWriter, r *http.Request, err error) {
	refused := s.noteRefusal(w, r, err)
	reply(w, refused.status, refused.problem)
}

// noteRefusal is refuseClient without the response's status and body.
func (s *Server) noteRefusal(w http.ResponseWriter, r *http.Request, err error) *refusal {
	refused := refusalOf(err)
	switch refused.status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", "Bearer")
		if len(s.opts.Passwords) > 0 {
			w.Header().Add("WWW-Authenticate", `Basic realm="chronik"`)
		}
		s.recordRefusal(r, err)
	case http.StatusForbidden:
		s.recordRefusal(r, err)
	}
	if refused.retryAfter > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int(refused.retryAfter.Seconds())))
		s.refusals.unauthenticated.Add(1)
	}
	return refused
}

func (s *Server) recordRefusal(r *http.Request, err error) {
	var own *refusal
	switch {
	case !errors.As(err, &own): // an error of Kafka's API, which has already audited it
		s.refusals.forbidden.Add(1)
		return
	case own.foreign:
		s.refusals.foreign.Add(1)
	case own.status == http.StatusUnauthorized:
		s.refusals.unauthenticated.Add(1)
	default:
		s.refusals.forbidden.Add(1)
	}
	if own.audited {
		return
	}
	e := own.event
	e.Kind, e.API, e.Remote, e.Request = auditlog.Refusal, s.opts.Guest.api(), acl.HostOf(remote(r)), clip(r.Method+" "+r.URL.Path)
	if e.Errors = []string{own.problem.Code}; e.Right == "" {
		e.Errors = append(e.Errors, own.problem.Error)
	}
	s.opts.Audit.Add(e)
}

// loggedMax is the maximum length in bytes of a client-chosen text in logs.
const loggedMax = 300

func clip(text string) string { return text[:min(len(text), loggedMax)] }
