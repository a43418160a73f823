package httpapi

import (
	"net/http"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/kafkaapi"
)

// anonymous returns the request's client with the anonymous principal. It returns nil if anonymous
// clients may not read records, because they cannot read over Kafka either or because all reads
// need a login.
func (s *Server) anonymous(r *http.Request) *kafkaapi.Conn {
	if s.opts.AuthorizeLoopback || s.opts.ReadsAnonymously == nil || !s.opts.ReadsAnonymously(remote(r)) {
		return nil
	}
	return clientOf(r, auth.Anonymous)
}

// readingRecords is the purpose of requests for records, for refusals.
const readingRecords = "reading records, or the names of their fields,"

// loggedIn returns the client that the credentials of a request identify.
func (s *Server) loggedIn(r *http.Request, purpose string) (*kafkaapi.Conn, error) {
	if !hasCredentials(r) {
		cause := ""
		if !s.hasLogins() && !s.opts.AuthorizeLoopback {
			cause = ", because no Kafka listener admits this client without one: change the key kafka, or set http.admin.tokens"
		}
		return nil, refuse(http.StatusUnauthorized, kafka.ErrSASLAuthenticationFailed.With(
			"%s needs a user name and password, a token or a client certificate%s; see docs/operate/security.md",
			purpose, cause))
	}
	who, err := s.reader(r)
	if err != nil {
		return nil, err
	}
	return clientOf(r, who.principal), nil
}

// searcher returns the client of a request for records.
func (s *Server) searcher(r *http.Request) (*kafkaapi.Conn, error) {
	return s.kafkaClient(r, readingRecords)
}

// kafkaClient returns the client of a request that needs a login wherever Kafka's clients do.
func (s *Server) kafkaClient(r *http.Request, purpose string) (*kafkaapi.Conn, error) {
	who := s.anonymous(r)
	if who == nil || hasCredentials(r) {
		return s.loggedIn(r, purpose)
	}
	return who, s.foreignHost(r) // not only on loopback, because the response has more than metadata
}

// mayReadColumns returns a refusal unless the client may read the topic: the names of columns are
// text from its records. Credentials are ignored where none are needed, because some query engines
// always send a token.
func (s *Server) mayReadColumns(c *Components, r *http.Request, topic string) error {
	if c.API == nil {
		return refuse(http.StatusServiceUnavailable, kafka.ErrCoordinatorLoadInProgress.With("%v", c.starting()))
	}
	if who := s.anonymous(r); who != nil {
		if err := c.checkAccess(who, acl.Read, acl.Topic, topic); err == nil || !hasCredentials(r) {
			return err
		}
	}
	who, err := s.loggedIn(r, readingRecords)
	if err != nil {
		return err
	}
	return c.checkAccess(who, acl.Read, acl.Topic, topic)
}
