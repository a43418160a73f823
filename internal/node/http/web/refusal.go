package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/auditlog"
	"chronik/internal/node/observe/metrics"
	"chronik/internal/remote/bucket"
)

// Refusal is an error with the status and the body of its response.
type Refusal struct {
	Status  int
	Problem api.Problem
	cause   error // why another node has not responded; nil for other refusals

	retryAfter time.Duration // set only after too many failed logins

	// Only for refusals with status 401 or 403:
	foreign bool           // the request may come from a page of another web site
	Audited bool           // already written to the audit log as a failed login
	event   auditlog.Event // the principal and the missing permission, if any
}

func (r *Refusal) Error() string { return r.Problem.Error }

func (r *Refusal) Unwrap() error { return r.cause }

// Refuse returns a refusal with the code and the message of err.
func Refuse(status int, err *kafka.Error) *Refusal {
	return &Refusal{Status: status, Problem: api.Problem{Error: err.Msg, Code: err.Name}}
}

// Invalid refuses a malformed request.
func Invalid(format string, args ...any) *Refusal {
	return Refuse(http.StatusBadRequest, kafka.ErrInvalidRequest.With(format, args...))
}

// Conflict refuses a well-formed request that the current state does not allow.
func Conflict(format string, args ...any) *Refusal {
	return Refuse(http.StatusConflict, kafka.ErrInvalidRequest.With(format, args...))
}

// RefuseField refuses a parameter or a field of the body.
func RefuseField(field, format string, args ...any) *Refusal {
	refused := Invalid("%s: %s", field, fmt.Sprintf(format, args...))
	refused.Problem.Field = field
	return refused
}

// Errorf returns a refusal without an error code of Kafka.
func Errorf(status int, format string, args ...any) *Refusal {
	return &Refusal{Status: status, Problem: api.Problem{Error: fmt.Errorf(format, args...).Error()}}
}

// WithoutCode converts an error to a refusal that has only a status and a text, as the oldest
// routes return it. It returns nil for nil.
func WithoutCode(err error) error {
	if err == nil {
		return nil
	}
	refused := RefusalOf(err)
	return Errorf(refused.Status, "%s", refused.Problem.Error)
}

// statusOf maps Kafka's error codes to HTTP statuses. All other errors get 400.
var statusOf = map[int16]int{
	kafka.ErrUnknownServerError.Code:         http.StatusInternalServerError,
	kafka.ErrKafkaStorageError.Code:          http.StatusInternalServerError,
	kafka.ErrRequestTimedOut.Code:            http.StatusGatewayTimeout,
	kafka.ErrNotController.Code:              http.StatusGatewayTimeout,
	kafka.ErrClusterAuthorizationFailed.Code: http.StatusForbidden,
	kafka.ErrTopicAuthorizationFailed.Code:   http.StatusForbidden,
	kafka.ErrGroupAuthorizationFailed.Code:   http.StatusForbidden,
	kafka.ErrThrottlingQuotaExceeded.Code:    http.StatusTooManyRequests,
	kafka.ErrTopicDeletionDisabled.Code:      http.StatusForbidden,
	kafka.ErrUnknownTopicOrPartition.Code:    http.StatusNotFound,
	kafka.ErrUnknownTopicID.Code:             http.StatusNotFound,
	kafka.ErrBrokerIDNotRegistered.Code:      http.StatusNotFound,
	kafka.ErrResourceNotFound.Code:           http.StatusNotFound,
	kafka.ErrDuplicateResource.Code:          http.StatusConflict,
	kafka.ErrTopicAlreadyExists.Code:         http.StatusConflict,
	kafka.ErrNoReassignmentInProgress.Code:   http.StatusConflict,
	kafka.ErrInvalidUpdateVersion.Code:       http.StatusConflict,
	kafka.ErrUnsupportedVersion.Code:         http.StatusConflict,

	kafka.ErrTransactionalIDAuthorizationFailed.Code: http.StatusForbidden,

	// These faults pass, so the client should repeat its request.
	kafka.ErrLeaderNotAvailable.Code:           http.StatusServiceUnavailable,
	kafka.ErrNotLeaderOrFollower.Code:          http.StatusServiceUnavailable,
	kafka.ErrBrokerNotAvailable.Code:           http.StatusServiceUnavailable,
	kafka.ErrReplicaNotAvailable.Code:          http.StatusServiceUnavailable,
	kafka.ErrNetwork.Code:                      http.StatusServiceUnavailable,
	kafka.ErrCoordinatorLoadInProgress.Code:    http.StatusServiceUnavailable,
	kafka.ErrCoordinatorNotAvailable.Code:      http.StatusServiceUnavailable,
	kafka.ErrNotCoordinator.Code:               http.StatusServiceUnavailable,
	kafka.ErrNotEnoughReplicas.Code:            http.StatusServiceUnavailable,
	kafka.ErrNotEnoughReplicasAfterAppend.Code: http.StatusServiceUnavailable,
	kafka.ErrConcurrentTransactions.Code:       http.StatusServiceUnavailable,
	kafka.ErrFencedLeaderEpoch.Code:            http.StatusServiceUnavailable,
	kafka.ErrUnknownLeaderEpoch.Code:           http.StatusServiceUnavailable,
	kafka.ErrOffsetNotAvailable.Code:           http.StatusServiceUnavailable,
	kafka.ErrUnstableOffsetCommit.Code:         http.StatusServiceUnavailable,
}

// RefusalOf returns the response to an error.
func RefusalOf(err error) *Refusal {
	if r := (*Refusal)(nil); errors.As(err, &r) {
		return r
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		err = kafka.ErrRequestTimedOut.With("the change timed out and may still succeed")
	}
	code := kafka.ErrUnknownServerError
	errors.As(err, &code)
	status := cmp.Or(statusOf[code.Code], http.StatusBadRequest)
	if code.Is(kafka.ErrKafkaStorageError) && strings.Contains(code.Msg, bucket.CheckAdvice) {
		status = http.StatusBadGateway
	}
	return &Refusal{Status: status, Problem: api.Problem{Error: *kafka.Message(err), Code: code.Name}}
}

// refusalCounts counts the responses with status 401 and 403.
type refusalCounts struct{ unauthenticated, forbidden, foreign atomic.Int64 }

func (c *refusalCounts) samples(out metrics.Samples) {
	const name, help = "chronik_http_requests_refused_total", "HTTP requests without valid credentials, without the permission, or from another site."
	out.Counter(name, help, c.unauthenticated.Load(), "reason", "unauthenticated")
	out.Counter(name, help, c.forbidden.Load(), "reason", "forbidden")
	out.Counter(name, help, c.foreign.Load(), "reason", "foreign")
}

// refuseClient responds with an error. Metrics and the audit log record the errors that deny
// access.
func (s *Server) refuseClient(w http.ResponseWriter, r *http.Request, err error) {
	refused := s.noteRefusal(w, r, err)
	reply(w, refused.Status, refused.Problem)
}

// noteRefusal records a refusal like refuseClient, but writes no response.
func (s *Server) noteRefusal(w http.ResponseWriter, r *http.Request, err error) *Refusal {
	refused := RefusalOf(err)
	switch refused.Status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", "Bearer")
		if len(s.opts.Passwords) > 0 {
			w.Header().Add("WWW-Authenticate", `Basic realm="chronik"`)
		}
		s.recordRefusal(r, err)
	case http.StatusForbidden:
		s.recordRefusal(r, err)
	case http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", cmp.Or(w.Header().Get("Retry-After"), "1"))
	}
	if refused.retryAfter > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int(refused.retryAfter.Seconds())))
		s.refusals.unauthenticated.Add(1)
	}
	return refused
}

func (s *Server) recordRefusal(r *http.Request, err error) {
	var own *Refusal
	switch {
	case !errors.As(err, &own): // an error of Kafka's API, which has already audited it
		s.refusals.forbidden.Add(1)
		return
	case own.foreign:
		s.refusals.foreign.Add(1)
	case own.Status == http.StatusUnauthorized:
		s.refusals.unauthenticated.Add(1)
	default:
		s.refusals.forbidden.Add(1)
	}
	if own.Audited {
		return
	}
	e := own.event
	e.Kind, e.API, e.Remote, e.Request = auditlog.Refusal, s.opts.Custom.api(), acl.HostOf(remote(r)), Clip(r.Method+" "+r.URL.Path)
	if e.Errors = []string{own.Problem.Code}; e.Right == "" {
		e.Errors = append(e.Errors, own.Problem.Error)
	}
	s.opts.Audit.Add(e)
}

// loggedMax is the maximum length in bytes of a client-chosen text in logs.
const loggedMax = 300

// Clip shortens a text that a client has chosen, for logs and messages.
func Clip(text string) string { return text[:min(len(text), loggedMax)] }

// ErrStarting is the error of a node that does not serve yet.
var ErrStarting = errors.New("the node is starting")

// Starting returns why a node has opened its metadata but does not serve yet. This state can last
// long, because a node needs a controller to start.
func (n *Node) Starting() error {
	if cause := n.NoController(); cause != "" {
		return fmt.Errorf("%w; %s", ErrStarting, cause)
	}
	if n.Access != nil && n.server.opts.Ready != nil { // the start waits for other nodes, and names them
		if cause := n.server.opts.Ready(); cause != nil {
			return fmt.Errorf("%w, and %w", ErrStarting, cause)
		}
	}
	return fmt.Errorf("%w; if that lasts, its log says why", ErrStarting)
}

// NoController returns advice for a node that knows no controller; "" if the node knows one.
func (n *Node) NoController() string {
	if n.Metadata.Status().Leader >= 0 {
		return ""
	}
	voters, _ := Quorum(n.Metadata.Image(), n.NodeID)
	return fmt.Sprintf("node %d reaches no controller: %d of the voters %v must be running and connected",
		n.NodeID, len(voters)/2+1, voters)
}

// explainTimeout improves the error of a change that has timed out: a dry run has changed nothing,
// and the cause may be a missing controller. It returns other errors as they are.
func (n *Node) explainTimeout(err error, dryRun bool) error {
	if err == nil || RefusalOf(err).Status != http.StatusGatewayTimeout {
		return err
	}
	refused := *RefusalOf(err)
	if dryRun {
		refused = *Refuse(refused.Status, kafka.ErrRequestTimedOut.With("the dry run timed out, and changed nothing"))
	}
	if cause := n.NoController(); cause != "" {
		refused.Problem.Error += "; " + cause
	}
	return &refused
}

// Quorum returns the voters, which commit the metadata, and the other brokers, which only receive
// them. Both lists are sorted.
func Quorum(img *metadata.Image, self kafka.BrokerID) (voters, learners []kafka.BrokerID) {
	voters = lists.Map(img.Voters(), func(v metadata.Voter) kafka.BrokerID { return v.ID })
	if len(voters) == 0 { // a single node records no voters
		voters = []kafka.BrokerID{self}
	}
	slices.Sort(voters)
	for b := range img.Brokers() {
		if !slices.Contains(voters, b.ID) {
			learners = append(learners, b.ID)
		}
	}
	return voters, learners
}

// Refused reports whether an error is a [Refusal], and records it if it denies access. It is for
// handlers that write their own errors.
func (r *Request) Refused(err error) (status int, ok bool) {
	refused, ok := errors.AsType[*Refusal](err)
	if !ok {
		return 0, false
	}
	if refused.Status == http.StatusUnauthorized || refused.Status == http.StatusForbidden {
		r.node.server.recordRefusal(r.Request, err)
	}
	return refused.Status, true
}
