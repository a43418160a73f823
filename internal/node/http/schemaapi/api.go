package schemaapi

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"chronik/internal/base/budget"
	"chronik/internal/base/memory"
	"chronik/internal/base/wire"
	"chronik/internal/coord/schemas"
	"chronik/internal/node/http/api"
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
	bodyMax = 4 << 20  // maximum size of a request body, in bytes
	listMax = 64 << 20 // maximum size of a list of schemas, in bytes
	// listCopies is the memory for building a list in a growing buffer, as a multiple of its size.
	listCopies = 3
	// A large request takes one of the bulkyMax slots per MiB of its body, and waits at most
	// bulkyWait for them. A request is large if its body exceeds smallBody, or if it lists the
	// whole registry.
	smallBody = 32 << 10
	bulkyMax  = 16
	bulkyWait = 5 * time.Second
	// unsentMax limits the bytes of all responses above smallBody that clients have yet to read.
	unsentMax = 256 << 20
	// requestMax is the timeout of a request.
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
	lists       *wire.Budget // memory for the lists that are being built
	unsent      atomic.Int64 // bytes of large responses that clients have yet to read; at most unsentMax
	calls       sync.Pool
	contentType []string
	responses   [600]atomic.Int64 // number of responses, by HTTP status
}

// New returns the API.
func New(o Options) *API {
	a := &API{opts: o, routes: routes(), bulky: semaphore.NewWeighted(bulkyMax), contentType: []string{contentType}}
	a.lists = wire.NewBudget(budget.Share(o.Memory, 16))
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
	var reserved int64
	defer func() { a.lists.Release(reserved) }()
	if route.cost == bulky {
		size := min(c.registry.Budget().Used(), a.opts.Memory.Scale(listMax))
		if reserved, err = a.lists.AcquireLarge(listCopies*size, c.ctx.Done()); err != nil {
			return err
		}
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
	if c.warning != "" {
		w.Header().Set(api.WarningHeader, c.warning)
	}
	a.lists.Release(reserved) // send counts the response, so that a slow reader holds up no list
	reserved = 0
	return a.send(w, c.status, c.out)
}

// send writes the response, unless responses that slow clients have yet to read already hold too
// much memory.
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

// cost classifies a route by the time and memory that it may need.
type cost int

const (
	usual   cost = iota
	instant      // the request rarely waits, so it gets no timer
	bulky        // the request needs memory in proportion to the registry's size
)

type route struct {
	method string
	path   []string // "*" matches any segment, and becomes an argument
	cost   cost
	handle func(*call) error
}

// These path prefixes make a request a dry run. They are not query parameters, because an earlier
// release or another registry would ignore those and make the change.
const (
	dryRun     = "dry-run"
	dryRunStep = "dry-run-step" // like dryRun, but without checks against the registry's content
)

// routes returns all routes, the most frequent first. Each also exists below /contexts/{context}.
func routes() []route {
	on := func(method, path string, cost cost, handle func(*call) error) route {
		return route{method, strings.FieldsFunc(path, func(r rune) bool { return r == '/' }), cost, handle}
	}
	return []route{
		on("GET", "/schemas/ids/*", instant, (*call).getByID),
		on("GET", "/schemas/guids/*", instant, (*call).getByGUID),
		on("GET", "/schemas/ids/*/schema", usual, (*call).getTextByID),
		on("GET", "/schemas/ids/*/versions", usual, (*call).getVersionsOfID),
		on("GET", "/schemas/ids/*/subjects", usual, (*call).getSubjectsOfID),
		on("GET", "/schemas/guids/*/ids", usual, (*call).getIDsOfGUID),
		on("GET", "/schemas/types", instant, (*call).getTypes),
		on("GET", "/schemas", bulky, (*call).getSchemas),

		on("GET", "/subjects", bulky, (*call).getSubjects),
		on("POST", "/subjects/*", usual, (*call).lookUp),
		on("DELETE", "/subjects/*", usual, (*call).deleteSubject),
		on("GET", "/subjects/*/metadata", usual, (*call).getByMetadata),
		on("GET", "/subjects/*/versions", usual, (*call).getVersions),
		on("POST", "/subjects/*/versions", usual, (*call).register),
		on("GET", "/subjects/*/versions/*", usual, (*call).getVersion),
		on("DELETE", "/subjects/*/versions/*", usual, (*call).deleteVersion),
		on("GET", "/subjects/*/versions/*/schema", usual, (*call).getText),
		on("GET", "/subjects/*/versions/*/referencedby", usual, (*call).getReferrers),
		on("POST", "/compatibility/subjects/*/versions", usual, (*call).check),
		on("POST", "/compatibility/subjects/*/versions/*", usual, (*call).check),

		on("GET", "/config", usual, (*call).getConfig),
		on("PUT", "/config", usual, (*call).setConfig),
		on("DELETE", "/config", usual, (*call).deleteConfig),
		on("GET", "/config/*", usual, (*call).getConfig),
		on("PUT", "/config/*", usual, (*call).setConfig),
		on("DELETE", "/config/*", usual, (*call).deleteConfig),
		on("GET", "/mode", usual, (*call).getMode),
		on("PUT", "/mode", usual, (*call).setMode),
		on("DELETE", "/mode", usual, (*call).deleteMode),
		on("GET", "/mode/*", usual, (*call).getMode),
		on("PUT", "/mode/*", usual, (*call).setMode),
		on("DELETE", "/mode/*", usual, (*call).deleteMode),
		on("GET", "/contexts", usual, (*call).getContexts),
		on("DELETE", "/contexts/*", usual, (*call).deleteContext),

		on("GET", "/associations/resources/*/*", instant, (*call).getAssociations),
		on("GET", "/associations/resources/*", instant, (*call).getAssociations),
		on("GET", "/associations/subjects/*", instant, (*call).getAssociations),
		on("GET", "/v1/metadata/id", instant, (*call).getClusterID),
		on("GET", "/v1/metadata/version", instant, (*call).getRelease),
		on("GET", "/", instant, (*call).getRoot),
		on("POST", "/", instant, (*call).getRoot),
	}
}

// Patterns returns the registry's routes as "METHOD PATH", with a * for each parameter.
func Patterns() (all []string) {
	for _, r := range routes() {
		all = append(all, r.method+" /"+strings.Join(r.path, "/"))
	}
	return all
}

// find returns the route of a call, and sets the call's context and arguments. It splits the
// escaped path, because subjects contain slashes and dots, which http.ServeMux would interpret.
func (a *API) find(w http.ResponseWriter, c *call) (*route, error) {
	var room [8]string
	path := room[:0]
	for segment := range strings.SplitSeq(strings.Trim(c.r.URL.EscapedPath(), "/"), "/") {
		if segment, _ = url.PathUnescape(segment); len(path) < len(room) && (segment != "" || len(path) > 0) {
			path = append(path, segment) // net/http has refused invalid escapes
		}
	}
	if c.context = schemas.DefaultContext; len(path) > 2 && path[0] == "contexts" {
		c.context, path = contextName(path[1]), path[2:]
		if c.inContext = true; strings.Contains(c.context, ":") {
			return nil, schemas.InvalidSubject.With("The context %.100q has a colon.", c.context)
		}
	}
	if len(path) > 0 && (path[0] == dryRun || path[0] == dryRunStep) {
		c.dryRun, path = path[0], path[1:]
	}
	method := c.r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}
	var others []string
	for i := range a.routes {
		r := &a.routes[i]
		if !slices.EqualFunc(r.path, path, func(want, got string) bool { return want == "*" || want == got }) {
			continue
		}
		if r.method != method {
			others = append(others, r.method)
			continue
		}
		for i, want := range r.path {
			if want == "*" {
				c.args[c.argCount], c.argCount = path[i], c.argCount+1
			}
		}
		return r, nil
	}
	if len(others) == 0 {
		return nil, noRoute.With("There is no %s %.200s; see docs/features/schemas.md.", c.r.Method, c.r.URL.Path)
	}
	allow := strings.Join(others, ", ")
	w.Header().Set("Allow", allow)
	return nil, wrongMethod.With("%.200s supports %s, not %s.", c.r.URL.Path, allow, c.r.Method)
}

// contextName returns ".name" for the spellings name, .name and :.name:.
func contextName(text string) string {
	if text = strings.Trim(text, ":"); strings.HasPrefix(text, ".") {
		return text
	}
	return "." + text
}
