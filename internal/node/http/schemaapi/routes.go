package schemaapi

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"chronik/internal/coord/schemas"
)

// cost classifies a route by the time and memory that it may need.
type cost int

const (
	usual   cost = iota
	instant      // usually no wait, so it does without a timer
	bulky        // memory that grows with the registry
)

type route struct {
	method string
	path   []string // "*" matches any segment, and becomes an argument
	cost   cost
	handle func(*call) error
}

// A route below one of these path segments validates its change without making it. They are not
// query parameters, because an earlier release or another registry would ignore those and make the
// change.
const (
	dryRun     = "dry-run"
	dryRunStep = "dry-run-step" // see schemas.Service.DryRun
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
