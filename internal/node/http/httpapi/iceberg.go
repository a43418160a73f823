package httpapi

import (
	"errors"
	"net/http"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/restproxy"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table"
)

// The routes below /iceberg are a read-only Iceberg REST catalog. Query engines find the tables of
// all topics there, in one namespace.

// catalogNamespace is the only namespace of the catalog.
const catalogNamespace = "topics"

var errNoNamespace = errors.New("the only namespace is " + catalogNamespace)

func catalogProblem(status int, message string) api.CatalogProblem {
	kind := map[int]string{http.StatusUnauthorized: "NotAuthorizedException",
		http.StatusForbidden: "ForbiddenException", http.StatusNotFound: "NoSuchTableException",
		http.StatusServiceUnavailable: "ServiceUnavailableException"}[status]
	if message == errNoNamespace.Error() { // has the status of a missing table
		kind = "NoSuchNamespaceException"
	}
	return api.CatalogProblem{Error: api.CatalogError{Message: message, Type: kind, Code: status}}
}

// catalogWriter marks the response to a client of the catalog, so that reply encodes errors in
// Iceberg's format.
type catalogWriter struct{ http.ResponseWriter }

// Unwrap returns the underlying writer, so that http.ResponseController can set deadlines.
func (w catalogWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// forCatalog marks the responses to clients that expect the errors of another API.
func forCatalog(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/iceberg/") {
			w = catalogWriter{w}
		} else if restproxy.Serves(r.URL.Path) {
			w, r = proxyWriter{w}, restproxy.WithoutSlash(r)
		}
		next.ServeHTTP(w, r)
	})
}

// noCatalogRoute responds to requests that the catalog does not support.
func noCatalogRoute(w http.ResponseWriter, r *http.Request) {
	status, message := http.StatusNotFound, "there is no "+r.URL.Path+"; see docs/features/tables.md"
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		status, message = http.StatusNotAcceptable, "the catalog is read-only: chronik writes the tables"
	}
	reply(w, status, api.CatalogProblem{Error: api.CatalogError{Message: message, Type: "UnsupportedOperationException", Code: status}})
}

func getCatalogConfig(*Components, *http.Request) (any, int, error) {
	return api.CatalogConfig{Defaults: map[string]string{}, Overrides: map[string]string{}, Endpoints: []string{
		"GET /v1/{prefix}/namespaces", "GET /v1/{prefix}/namespaces/{namespace}",
		"GET /v1/{prefix}/namespaces/{namespace}/tables", "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
	}}, 0, nil
}

func getNamespaces(_ *Components, r *http.Request) (any, int, error) {
	if r.URL.Query().Get("parent") != "" {
		return api.CatalogNamespaces{Namespaces: [][]string{}}, 0, nil
	}
	return api.CatalogNamespaces{Namespaces: [][]string{{catalogNamespace}}}, 0, nil
}

func getNamespace(_ *Components, r *http.Request) (any, int, error) {
	if r.PathValue("namespace") != catalogNamespace {
		return nil, http.StatusNotFound, errNoNamespace
	}
	return api.CatalogNamespace{Namespace: []string{catalogNamespace}, Properties: map[string]string{}}, 0, nil
}

func getCatalogTables(c *Components, r *http.Request) (any, int, error) {
	if r.PathValue("namespace") != catalogNamespace {
		return nil, http.StatusNotFound, errNoNamespace
	}
	all := api.CatalogTables{Identifiers: []api.CatalogTable{}}
	visible := c.describable(r, acl.Topic)
	for t := range c.Metadata.Image().Topics() {
		if table.Enabled(t) && visible(t.Name) {
			all.Identifiers = append(all.Identifiers, api.CatalogTable{Namespace: []string{catalogNamespace}, Name: t.Name})
		}
	}
	return all, 0, nil
}

// levelSeparator separates the levels of a namespace in a path.
const levelSeparator = "\x1f"

func (s *Server) getCatalogTable(c *Components, r *http.Request) (any, int, error) {
	levels := strings.Split(r.PathValue("namespace"), levelSeparator)
	if levels[0] != catalogNamespace {
		return nil, http.StatusNotFound, errNoNamespace
	}
	// Engines split topics.orders.v1 at each dot.
	name := strings.Join(append(levels[1:], r.PathValue("table")), ".")
	t, err := c.tableOf(name)
	if err != nil {
		if refused := c.mayRead(r, acl.Read, acl.Topic, name); refused != nil { // as if the table existed
			return nil, statusRefused, refused
		}
		return nil, http.StatusNotFound, err
	}
	if err := s.mayReadColumns(c, r, t.Name); err != nil {
		return nil, statusRefused, err
	}
	last, err := c.Tables.Load(r.Context(), t)
	switch {
	case errors.Is(err, bucket.ErrNotFound):
		return nil, http.StatusNotFound, errors.New("the table of topic " + t.Name + " is being created")
	case err != nil:
		return nil, http.StatusServiceUnavailable, err
	}
	return api.CatalogLoaded{MetadataLocation: last.MetadataLocation(), Metadata: last.Meta, Config: c.Tables.ClientConfig()}, 0, nil
}
