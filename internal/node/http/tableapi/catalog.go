package tableapi

import (
	"errors"
	"net/http"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/remote/bucket"
	"chronik/internal/views/table"
)

// The routes below /iceberg are a read-only Iceberg REST catalog. Query engines find the tables of
// all topics there. Both tables of a topic have its name, and need the same permissions.

// The namespaces of the catalog.
const (
	topicsNamespace = "topics" // the tables with all records
	latestNamespace = "latest" // the tables with the latest row of each key
)

// namespaces says for each namespace whether a topic has a table there.
var namespaces = map[string]func(*metadata.Topic) bool{topicsNamespace: table.Enabled, latestNamespace: table.HasLatest}

var errNoNamespace = web.Errorf(http.StatusNotFound, "the namespaces are "+topicsNamespace+" and "+latestNamespace)

func catalogProblem(status int, message string) any {
	kind := map[int]string{http.StatusUnauthorized: "NotAuthorizedException",
		http.StatusForbidden: "ForbiddenException", http.StatusNotFound: "NoSuchTableException",
		http.StatusServiceUnavailable: "ServiceUnavailableException"}[status]
	if message == errNoNamespace.Error() { // a missing namespace has the same HTTP status as a missing table
		kind = "NoSuchNamespaceException"
	}
	return api.CatalogProblem{Error: api.CatalogError{Message: message, Type: kind, Code: status}}
}

// noCatalogRoute responds to requests that the catalog does not support.
func noCatalogRoute(r *web.Request) (any, error) {
	status, message := http.StatusNotFound, "there is no "+r.URL.Path+"; see docs/features/tables.md"
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		status, message = http.StatusNotAcceptable, "the catalog is read-only: chronik writes the tables"
	}
	r.Status = status
	problem := api.CatalogError{Message: message, Type: "UnsupportedOperationException", Code: status}
	return api.CatalogProblem{Error: problem}, nil
}

func (a *API) getCatalogConfig(*web.Request) (any, error) {
	// The bucket's properties do not come with each table, because DuckDB would take them for
	// credentials without keys, and prefer those to the user's own.
	bucket := map[string]string{}
	if a.Tables != nil {
		bucket = a.Tables.ClientConfig()
	}
	return api.CatalogConfig{Defaults: map[string]string{}, Overrides: bucket, Endpoints: []string{
		"GET /v1/{prefix}/namespaces", "GET /v1/{prefix}/namespaces/{namespace}",
		"GET /v1/{prefix}/namespaces/{namespace}/tables", "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
	}}, nil
}

func (a *API) getNamespaces(r *web.Request) (any, error) {
	if r.URL.Query().Get("parent") != "" {
		return api.CatalogNamespaces{Namespaces: [][]string{}}, nil
	}
	return api.CatalogNamespaces{Namespaces: [][]string{{topicsNamespace}, {latestNamespace}}}, nil
}

func (a *API) getNamespace(r *web.Request) (any, error) {
	namespace := r.PathValue("namespace")
	if namespaces[namespace] == nil {
		return nil, errNoNamespace
	}
	return api.CatalogNamespace{Namespace: []string{namespace}, Properties: map[string]string{}}, nil
}

func (a *API) getCatalogTables(r *web.Request) (any, error) {
	namespace := r.PathValue("namespace")
	has := namespaces[namespace]
	if has == nil {
		return nil, errNoNamespace
	}
	all := api.CatalogTables{Identifiers: []api.CatalogTable{}}
	visible := r.Describable(acl.Topic)
	for t := range a.Metadata.Image().Topics() {
		if has(t) && visible(t.Name) {
			all.Identifiers = append(all.Identifiers, api.CatalogTable{Namespace: []string{namespace}, Name: t.Name})
		}
	}
	return all, nil
}

// levelSeparator separates the levels of a namespace in a path.
const levelSeparator = "\x1f"

func (a *API) getCatalogTable(r *web.Request) (any, error) {
	levels := strings.Split(r.PathValue("namespace"), levelSeparator)
	if namespaces[levels[0]] == nil {
		return nil, errNoNamespace
	}
	// Query engines split a name such as topics.orders.v1 at each dot, so join the parts again.
	name := strings.Join(append(levels[1:], r.PathValue("table")), ".")
	t, err := a.tableOf(name)
	if err == nil && !namespaces[levels[0]](t) {
		err = errors.New("topic " + name + " has no table of its latest rows; set chronik.table.latest=true")
	}
	if err != nil {
		if refused := r.MayRead(acl.Read, acl.Topic, name); refused != nil { // do not reveal whether the table exists
			return nil, refused
		}
		return nil, web.Errorf(http.StatusNotFound, "%v", err)
	}
	if err := r.MayReadRecords(t.Name); err != nil {
		return nil, err
	}
	load := a.Tables.Load
	if levels[0] == latestNamespace {
		load = a.Tables.LoadLatest
	}
	last, err := load(r.Context(), t)
	switch {
	case errors.Is(err, bucket.ErrNotFound):
		return nil, web.Errorf(http.StatusNotFound, "the table of topic %s is being created", t.Name)
	case err != nil:
		return nil, web.Errorf(http.StatusServiceUnavailable, "cannot load the table: %s", r.ShownFailure(err.Error()))
	}
	return api.CatalogLoaded{
		MetadataLocation: last.MetadataLocation(), Metadata: last.Meta, Config: map[string]string{},
	}, nil
}
