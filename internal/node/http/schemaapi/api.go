package schemaapi

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"chronik/internal/base/memory"
	"chronik/internal/coord/schemas"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/metrics"
)

// Options configure an API. The functions are called only for requests.
type Options struct {
	Memory    memory.Limit // lowers unsentMax and listMax
	Registry  func() *schemas.Service
	ClusterID func() string
	Version   string
}

// The limits of requests. The server limits the connections.
const (
	// Confluent's registry stores a schema in one Kafka record of by default at most 1 MiB. bodyMax
	// leaves room for clients that escape more characters.
	bodyMax = 4 << 20  // bytes
	listMax = 64 << 20 // bytes of a list of schemas
	// A request with a body above smallBody, or for a list of the whole registry, takes one of
	// bulkyMax slots for each MiB, and waits for them for up to bulkyWait.
	smallBody = 32 << 10
	bulkyMax  = 16
	bulkyWait = 5 * time.Second
	// unsentMax limits the bytes of all responses above smallBody that clients have yet to read.
	unsentMax = 256 << 20
	// requestMax is the time after which the work for a request ends.
	requestMax = 25 * time.Second
)

// Codes of errors that are not the registry's.
const (
	badRequest       schemas.Code = 400
	noRoute          schemas.Code = 404
	wrongMethod      schemas.Code = 405
	unauthenticated  schemas.Code = 40101
	forbidden        schemas.Code = 40301
	tooManyRequests  schemas.Code = 42901
	contentType                   = "application/vnd.schemaregistry.v1+json"
	acceptsAllFields              = "Confluent-Accept-Unknown-Properties"
)

// API serves the routes.
type API struct {
	opts        Options
	routes      []route
	bulky       *semaphore.Weighted
	unsent      atomic.Int64 // bytes; see unsentMax
	calls       sync.Pool
	contentType []string
	responses   [600]atomic.Int64 // by status
}

// New returns the API.
func New(o Options) *API {
	a := &API{opts: o, routes: routes(), bulky: semaphore.NewWeighted(bulkyMax), contentType: []string{contentType}}
	a.calls.New = func() any { return new(call) }
	return a
}

// Custom returns the API for [web.Options].
func (a *API) Custom() *web.CustomAPI {
	return &web.CustomAPI{Listener: "schemas", API: "SchemaRegistry", Serve: a.serve, Refuse: a.refuse}
}

// Collect adds the number of responses to a scrape.
func (a *API) Collect(out metrics.Samples) {
	for status := range a.responses {
		if n := a.responses[status].Load(); n > 0 || status == http.StatusOK {
			out.Counter("chronik_schemas_responses_total", "Responses of the schema registry's REST API, by HTTP status.",
				n, "status", strconv.Itoa(status))
		}
	}
}

func (a *API) serve(w http.ResponseWriter, r *http.Request, client web.CustomClient) {
	c := a.calls.Get().(*call)
	*c = call{api: a, registry: a.opts.Registry(), ctx: r.Context(), r: r, client: client, out: c.out[:0], status: http.StatusOK}
	if err := a.dispatch(w, c); err != nil {
		a.fail(w, err)
	}
	if *c = (call{out: c.out}); cap(c.out) <= 2*smallBody {
		a.calls.Put(c)
	}
}

// dispatch runs a call and sends its response. If it returns an error, it has sent nothing.
func (a *API) dispatch(w http.ResponseWriter, c *call) error {
	route, err := a.find(w, c)
	if err != nil {
		return err
	}
	if route.cost == bulky || c.r.ContentLength > smallBody || c.r.ContentLength < 0 {
		slots := 1 + int64(min(uint64(c.r.ContentLength), bodyMax-1)>>20) // an unknown length counts as bodyMax
		waiting, cancel := context.WithTimeout(c.ctx, bulkyWait)
		defer cancel()
		if a.bulky.Acquire(waiting, slots) != nil {
			w.Header().Set("Retry-After", "1")
			return tooManyRequests.With("Too many large requests are in progress (the limit is %d); try again.", bulkyMax)
		}
		defer a.bulky.Release(slots)
	}
	if route.cost != instant {
		var cancel context.CancelFunc
		c.ctx, cancel = context.WithTimeout(c.ctx, requestMax)
		defer cancel()
	}
	if err := route.handle(c); err != nil {
		return err
	}
	return a.send(w, c.status, c.out)
}

// send responds unless slow clients hold too much memory.
func (a *API) send(w http.ResponseWriter, status int, body []byte) error {
	if size := int64(len(body)); size > smallBody {
		defer a.unsent.Add(-size)
		if most := a.opts.Memory.Scale(unsentMax); a.unsent.Add(size) > most {
			w.Header().Set("Retry-After", "1")
			return tooManyRequests.With("Clients have yet to read %d MiB of responses; try again.", most>>20)
		}
	}
	a.respond(w, status, body)
	return nil
}

func (a *API) respond(w http.ResponseWriter, status int, body []byte) {
	a.responses[status].Add(1)
	w.Header()["Content-Type"] = a.contentType
	if len(body) > 2048 { // net/http sets the length of shorter bodies
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	}
	w.WriteHeader(status)
	_, _ = w.Write(body) // fails if the client has gone
}

// errorOf converts an error for the client. Any error that is not a *schemas.Error comes from an
// ended context.
func errorOf(err error) *schemas.Error {
	if e, ok := errors.AsType[*schemas.Error](err); ok {
		return e
	}
	return schemas.TimedOut.With("The request has not finished in time: %v. Try again.", err)
}

func (a *API) fail(w http.ResponseWriter, err error) {
	e := errorOf(err)
	a.respond(w, e.Code.Status(), schemas.AppendJSON(nil, e))
}

func (a *API) refuse(w http.ResponseWriter, status int, message string) {
	code := schemas.StoreFailed
	switch status {
	case http.StatusUnauthorized:
		code = unauthenticated
	case http.StatusForbidden:
		code = forbidden
	case http.StatusTooManyRequests:
		code = tooManyRequests
	case http.StatusServiceUnavailable:
		code = schemas.ServiceUnavailable
	}
	a.fail(w, code.With("%s", message))
}
