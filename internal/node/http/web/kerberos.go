package web

import (
	"net/http"
	"slices"
	"strings"

	"chronik/internal/base/kerberos"
	"chronik/internal/node/auth"
)

// hasTicket reports whether a request has a Kerberos ticket, and the node can check it.
func (s *Server) hasTicket(r *http.Request) bool {
	return len(s.opts.Kerberos) > 0 && kerberos.IsBearer(bearer(r))
}

// checkTicket returns the login of a ticket that any Kafka listener accepts. Failures are not
// limited, because a ticket cannot be guessed.
func (s *Server) checkTicket(r *http.Request) (*login, error) {
	failed := failedLogin{remote: remote(r), by: byKerberos}
	var reasons []string
	for _, listener := range s.opts.Kerberos {
		user, err := listener.CheckKerberos(bearer(r))
		if err == nil {
			s.logins.succeeded[byKerberos].Add(1)
			return granted(user, byKerberos, nil), nil
		}
		if reasons = append(reasons, err.Error()); user != "" {
			failed.principal = auth.Principal(Clip(user))
		}
	}
	s.loginFailed(failed, strings.Join(slices.Compact(reasons), "; "))
	refused := refuseLogin("the Kerberos ticket was refused; the node's log has the cause")
	refused.Audited = true
	return nil, refused
}
