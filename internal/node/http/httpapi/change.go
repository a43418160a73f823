package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/auditlog"
)

const (
	changesMax = 4                // limit of changes in progress; reads have their own slots
	changeMax  = 20 * time.Second // timeout of a change; longer than an election
)

// noBody is the body of a request that takes no body.
type noBody struct{}

// changeRequest is an accepted request to change the cluster.
type changeRequest struct {
	*Components
	http   *http.Request
	client *kafkaapi.Conn // has the principal
	dryRun bool
	lost   bool // only for unregister
	purge  bool // only for deleteTopic
}

// refusal is an error with the status and the body of its response.
type refusal struct {
	status  int
	problem api.Problem
	cause   error // why another node has not responded; nil for other refusals

	retryAfter time.Duration // only for too many failed logins

	// Only for refusals with status 401 or 403:
	foreign bool           // the request may be from a web page
	audited bool           // already written to the audit log as a failed login
	event   auditlog.Event // the principal and the missing right, if any
}

func (r *refusal) Error() string { return r.problem.Error }

func (r *refusal) Unwrap() error { return r.cause }

func refuse(status int, err *kafka.Error) *refusal {
	return &refusal{status: status, problem: api.Problem{Error: err.Msg, Code: err.Name}}
}

// refuseField refuses a parameter or a field of the body.
func refuseField(field, format string, args ...any) *refusal {
	return &refusal{
		status: http.StatusBadRequest, problem: api.Problem{
			Error: field + ": " + fmt.Sprintf(format, args...), Code: kafka.ErrInvalidRequest.Name, Field: field,
		},
	}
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
}

// refusalOf returns the response to an error.
func refusalOf(err error) *refusal {
	if r := (*refusal)(nil); errors.As(err, &r) {
		return r
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		err = kafka.ErrRequestTimedOut.With("the change timed out and may still succeed")
	}
	code := kafka.ErrUnknownServerError
	errors.As(err, &code)
	status := cmp.Or(statusOf[code.Code], http.StatusBadRequest)
	return &refusal{status: status, problem: api.Problem{Error: *kafka.Message(err), Code: code.Name}}
}

// kafkaError returns the error of a response, nil for code 0.
func kafkaError(code int16, message *string) error {
	err := kafka.ByCode(code)
	if known := (*kafka.Error)(nil); errors.As(err, &known) && message != nil {
		return known.With("%s", *message)
	}
	return err
}

// change is the handler of a route that changes the cluster. run is called once the request is
// allowed and completely understood.
func change[Body any](run func(ctx context.Context, c *changeRequest, body *Body) (api.ResultView, error)) func(*Server) http.HandlerFunc {
	return func(s *Server) http.HandlerFunc {
		return s.limitedLogins(s.changes, func(w http.ResponseWriter, r *http.Request) {
			components := s.runs(w)
			if components == nil {
				return
			}
			view, body := api.ResultView{}, new(Body)
			c, err := s.accept(w, r, components, body)
			if err == nil {
				ctx, cancel := context.WithTimeout(r.Context(), changeMax)
				defer cancel()
				view, err = run(ctx, c, body)
				err = c.explainTimeout(err, c.dryRun)
			}
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(s.answerMax))
			if err != nil {
				s.opts.Logger.Info("change over HTTP refused", "method", r.Method, "path", r.URL.Path, "remote", r.RemoteAddr, "error", err)
				s.refuseClient(w, r, err)
				return
			}
			s.opts.Logger.Info("changed over HTTP", "method", r.Method, "path", r.URL.Path, "principal", c.client.Principal, "dry_run", c.dryRun)
			view.DryRun, view.Offset = c.dryRun, int64(c.Metadata.Image().Offset())
			status := http.StatusOK
			if r.Method == http.MethodPost && !c.dryRun {
				status = http.StatusCreated
			}
			reply(w, status, view)
		})
	}
}

// runs returns the components of a node that serves Kafka clients. Otherwise runs responds with 503
// and returns nil.
func (s *Server) runs(w http.ResponseWriter) *Components {
	c := s.opened(w)
	if c != nil && c.API == nil {
		w.Header().Set("Retry-After", "1")
		fail(w, http.StatusServiceUnavailable, "%v", c.starting())
		return nil
	}
	return c
}

// accept returns the request if the client may change the cluster, and every parameter and field is
// valid.
func (s *Server) accept(w http.ResponseWriter, r *http.Request, components *Components, body any) (*changeRequest, error) {
	who, err := s.allowed(r)
	if err != nil {
		return nil, err
	}
	c := &changeRequest{Components: components, http: r, client: clientOf(r, who.principal)}
	flags := map[string]*bool{"dry_run": &c.dryRun}
	if r.Method == http.MethodDelete && r.PathValue("node") != "" && !strings.HasSuffix(r.URL.Path, "/drain") {
		flags["lost"] = &c.lost
	}
	if r.Pattern == "DELETE /v1/topics/{topic}" {
		flags["purge"] = &c.purge
	}
	query, err := url.ParseQuery(r.URL.RawQuery) // URL.Query would silently drop malformed parameters
	if err != nil {
		return nil, refuseField("query", "%v", err)
	}
	for name, values := range query { // a misspelled dry_run must not start the change
		flag := flags[name]
		if flag == nil {
			return nil, refuseField(name, "unknown parameter; want %s", strings.Join(slices.Sorted(maps.Keys(flags)), " or "))
		}
		if len(values) != 1 || values[0] != "true" && values[0] != "false" {
			return nil, refuseField(name, "want true or false")
		}
		*flag = values[0] == "true"
	}
	return c, decodeBody(w, r, body)
}

// call runs a request of Kafka's API on this node, so that HTTP and Kafka clients are subject to
// the same rules and quotas. Produce and Fetch can fail without a response, and need callOn.
func (c *changeRequest) call(ctx context.Context, req kmsg.Request) kmsg.Response {
	resp, err := c.callOn(ctx, c.NodeID, c.client, req)
	if err != nil {
		panic(fmt.Sprintf("%s has no response: %v", kmsg.NameForKey(req.Key()), err))
	}
	return resp
}

// audit adds a change with its result to the audit log, for changes that Kafka's API does not add.
func (c *Components) audit(client *kafkaapi.Conn, change string, result error) {
	e := auditlog.Event{
		Kind: auditlog.Change, Principal: client.Principal, Remote: acl.HostOf(client.Remote), API: "HTTP", Changes: []string{change},
	}
	if result != nil {
		e.Errors = []string{refusalOf(result).problem.Code}
	}
	c.server.opts.Audit.Add(e)
}

// needs returns a refusal if the client lacks a right on the cluster. Changes call needs before any
// step whose error would reveal something about the cluster.
func (c *changeRequest) needs(o acl.Operation) error {
	return c.checkAccess(c.client, o, acl.Cluster, acl.ClusterName)
}

// node returns the broker that the path names, provided that the client has the given right on the
// cluster.
func (c *changeRequest) node(right acl.Operation) (kafka.BrokerID, error) {
	if err := c.needs(right); err != nil {
		return 0, err
	}
	id, err := brokerNamed(c.Metadata.Image(), c.http.PathValue("node"))
	if err != nil {
		return 0, kafka.ErrBrokerIDNotRegistered.With("%v", err)
	}
	return id, nil
}

// setConfig sets keys of a resource, or removes the keys whose value is nil. All keys are validated
// first, because Kafka's API would set the valid keys even if it refuses others.
func (c *changeRequest) setConfig(ctx context.Context, kind kmsg.ConfigResourceType, name string, values map[string]*string) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = kind, name
	for _, key := range slices.Sorted(maps.Keys(values)) {
		alter := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		alter.Name, alter.Value, alter.Op = key, values[key], kmsg.IncrementalAlterConfigOpSet
		if alter.Value == nil {
			alter.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		resource.Configs = append(resource.Configs, alter)
	}
	req.Resources = append(req.Resources, resource)
	for _, req.ValidateOnly = range []bool{true, false} {
		result := c.call(ctx, req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
		if err := kafkaError(result.ErrorCode, result.ErrorMessage); err != nil || c.dryRun {
			return err
		}
	}
	return nil
}
