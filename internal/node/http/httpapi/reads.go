package httpapi

import (
	"net/http"
	"net/netip"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
)

// guarded applies the checks that all routes share: the check for foreign sites, and the right to
// describe the cluster for reads. Changes, and the routes whose patterns are in own, check their
// own rights.
func (s *Server) guarded(mux *http.ServeMux, own map[string]bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r, end := withCaller(r)
		defer end()
		_, pattern := mux.Handler(r)
		foreign, describes := s.foreignSite(r), isRead(r) && !own[pattern] && s.needsDescribe(r, pattern)
		callerOf(r).unchecked = isRead(r) && !callerOf(r).limited && !s.checksReads(r)
		if foreign != nil && !hasCredentials(r) {
			s.refuseClient(w, r, foreign)
			return
		}
		if foreign == nil && !describes {
			mux.ServeHTTP(w, r)
			return
		}
		c := s.runs(w)
		if c == nil {
			return
		}
		identify := s.metadataReader
		if foreign != nil {
			identify = s.reader
		}
		who, err := identify(r)
		if err == nil && describes {
			mayDescribe := func() error {
				return c.checkAccess(clientOf(r, who.principal), acl.Describe, acl.Cluster, acl.ClusterName)
			}
			if err = mayDescribe(); err == nil {
				callerOf(r).while(func() bool { return mayDescribe() == nil })
			}
		}
		switch {
		case err == nil:
			mux.ServeHTTP(w, r)
		case describes:
			s.refuseRead(w, r, err)
		default:
			s.refuseClient(w, r, err)
		}
	})
}

// identified runs next once [clientFor] and [Components.mayDescribeCluster] can answer for the
// request. Where everyone may read the metadata, a client whose login fails is anonymous.
// Elsewhere, a client that may see nothing is refused, and told which right it lacks.
func (s *Server) identified(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		caller := callerOf(r)
		if caller.unchecked {
			if caller.describes = true; hasCredentials(r) && s.hasLogins() && s.serving() != nil {
				_, _ = s.reader(r)
			}
			next(w, r)
			return
		}
		c := s.runs(w)
		if c == nil {
			return
		}
		who, err := s.metadataReader(r)
		switch {
		case err != nil:
		case !caller.limited:
			client := clientOf(r, who.principal)
			err = c.checkAccess(client, acl.Describe, acl.Cluster, acl.ClusterName)
			if caller.describes = err == nil; err != nil && c.API.MaySeeAnything(client) {
				caller.limited, err = true, nil
			}
		case c.API.Authorizer == nil:
			err = refuse(http.StatusConflict, kafka.ErrSecurityDisabled.With(
				"node %d runs without access control, and cannot tell what the client may see", c.NodeID))
		}
		if err != nil {
			s.refuseRead(w, r, err)
			return
		}
		next(w, r)
	}
}

// refuseRead refuses a client that could read before the node was secured.
func (s *Server) refuseRead(w http.ResponseWriter, r *http.Request, err error) {
	if callerOf(r).via == viaListener && refusalOf(err).retryAfter == 0 {
		s.warnScraper.Do(func() {
			s.opts.Logger.Warn("a client was refused"+readsNeed, "remote", r.RemoteAddr, "path", clip(r.URL.Path), "error", err)
		})
		refused := refusalOf(err)
		refused.problem.Error += readsNeed
		err = refused
	}
	s.refuseClient(w, r, err)
}

// readsNeed is added to refusals of clients that could read before the node was secured.
const readsNeed = "; to read over HTTP, clients need a user with the right DESCRIBE on the cluster, or " + config.AuthorizeReadsKey + "=false on this node"

func isRead(r *http.Request) bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

// isLocal reports whether the client is on this machine. Visitors of the console do not count: a
// proxy that serves the console to other hosts usually runs here.
func (s *Server) isLocal(r *http.Request) bool {
	return remote(r).IsLoopback() && !callerOf(r).visitor && s.opts.PublicURL == nil
}

// checksScraper reports whether the client needs a login and rights to read metrics.
func (s *Server) checksScraper(r *http.Request) bool {
	return s.opts.AuthorizeReads && (s.opts.AuthorizeLoopback || !s.isLocal(r))
}

// checksReads reports whether the client's login and rights decide which metadata it sees.
func (s *Server) checksReads(r *http.Request) bool {
	return s.checksScraper(r) || s.opts.KafkaAdmits != nil && (s.opts.AuthorizeReads || !s.opts.KafkaAdmits(s.isLocal(r)))
}

// needsDescribe reports whether the client needs the right to describe the cluster for a route
// that does not check rights itself.
//
// Rolling restarts wait for `cluster status --check` and `cluster may-stop`. If these commands have
// no safe way to log in, their routes are as open as the metrics, which reveal more.
func (s *Server) needsDescribe(r *http.Request, pattern string) bool {
	switch pattern {
	case "GET /metrics":
		return s.checksScraper(r)
	case "GET /v1/cluster", "GET /v1/differences", "GET /v1/may-stop/{node}":
		if !s.hasLogins() || r.TLS == nil && !remote(r).IsLoopback() {
			return s.checksScraper(r)
		}
	}
	return s.checksReads(r)
}

// metadataReader is [Server.reader], but a client that Kafka admits without a login is anonymous
// unless it has a valid one. Some query engines always send a token.
func (s *Server) metadataReader(r *http.Request) (*login, error) {
	if s.checksScraper(r) || s.opts.KafkaAdmits == nil || !s.opts.KafkaAdmits(s.isLocal(r)) {
		return s.reader(r)
	}
	if hasCredentials(r) && s.hasLogins() {
		if who, err := s.reader(r); err == nil {
			return who, nil
		}
	}
	return anonymousLogin(), nil
}

// hasLogins reports whether clients can log in at all.
func (s *Server) hasLogins() bool {
	return len(s.opts.Passwords) > 0 || len(s.opts.Issuers) > 0 || s.hasAdministrators()
}

// reader returns the login of a request, which it checks only once.
func (s *Server) reader(r *http.Request) (*login, error) {
	caller := callerOf(r)
	if caller.login != nil || caller.failed != nil {
		return caller.login, caller.failed
	}
	if caller.visitor && s.anonymous(r) != nil {
		return anonymousLogin(), nil
	}
	who, err := s.authenticate(r)
	if caller.login, caller.failed = who, err; err == nil {
		caller.while(who.valid)
	}
	return who, err
}

// loginFirst checks a password or a token before next takes a slot. A failure takes time, so a few
// clients with wrong passwords would otherwise occupy all slots. [Server.reader] keeps the result.
func (s *Server) loginFirst(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if c := s.components.Load(); c != nil && c.API != nil && hasCredentials(r) && !hasCertificate(r) {
			_, _ = s.reader(r)
		}
		next(w, r)
	}
}

// authenticate returns the login of a Kafka client that sends its password or OAuth token. For
// other credentials it returns the result of [Server.administrator].
func (s *Server) authenticate(r *http.Request) (*login, error) {
	if user, password, ok := r.BasicAuth(); ok {
		return s.checkPassword(r, user, password)
	}
	if token := bearer(r); s.isOAuth(token) {
		return s.checkOAuth(r, token)
	}
	if len(s.opts.Passwords) > 0 && !hasCredentials(r) {
		return nil, refuse(http.StatusUnauthorized, kafka.ErrSASLAuthenticationFailed.With(
			"the request has neither a user name and password, a token nor a client certificate"))
	}
	return s.administrator(r)
}

func (s *Server) isOAuth(token string) bool {
	return len(s.opts.Issuers) > 0 && strings.Count(token, ".") == 2 && !s.inTokenFile(token)
}

// hasCredentials reports whether a request claims an identity, rightly or not.
func hasCredentials(r *http.Request) bool {
	return callerOf(r).login != nil || strings.TrimSpace(r.Header.Get("Authorization")) != "" || hasCertificate(r)
}

// remote returns the client's address.
func remote(r *http.Request) netip.Addr {
	addr, _ := netip.ParseAddrPort(r.RemoteAddr)
	return addr.Addr().Unmap()
}
