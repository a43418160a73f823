package httpapi

import (
	"net/http"
	"net/http/pprof"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/node/http/restproxy"
)

// route is one method of one path.
type route struct {
	method, path string
	handler      any // a func(*Server) http.HandlerFunc, or an ownRights
}

// ownRights is the handler of a route that checks the client's rights itself. All other GET routes
// need the right to describe the cluster.
type ownRights func(*Server) http.HandlerFunc

// nodeRoutes are the routes outside of /v1 and /iceberg/v1. Every entry of nodeRoutes and of routes
// has a row in the table of docs/reference/security.md, which a test in package nodes compares with
// real responses.
var nodeRoutes = []route{
	{"GET", "/{$}", func(s *Server) http.HandlerFunc { return s.inTime(s.getIndex) }},
	{"GET", "/healthz", func(s *Server) http.HandlerFunc { return s.inTime(state(s.opts.Healthy, "healthy")) }},
	{"GET", "/readyz", func(s *Server) http.HandlerFunc { return s.inTime(s.getReady) }},
	{"GET", "/metrics", func(s *Server) http.HandlerFunc { return s.inTime(s.getMetrics) }},
	{"POST", "/topics/{topic}", proxy(restproxy.ProduceV2)},
	{"POST", "/topics/{topic}/partitions/{partition}", proxy(restproxy.ProduceV2)},
	{"GET", "/v3/clusters", proxyRead(restproxy.Clusters)},
	{"GET", "/v3/clusters/{cluster}", proxyRead(restproxy.Clusters)},
	{"POST", "/v3/clusters/{cluster}/topics/{topic}/records", proxy(restproxy.ProduceV3)},
	{"POST", "/v3/clusters/{cluster}/topics/{topic}/records:batch", proxy(restproxy.ProduceBatch)},
	{"GET", "/debug/pprof/", profile(pprof.Index)},
	{"GET", "/debug/pprof/cmdline", profile(getProgram)},
	{"GET", "/debug/pprof/goroutine", profile(getGoroutines)},
	{"GET", "/debug/pprof/profile", profile(pprof.Profile)},
	{"GET", "/debug/pprof/symbol", profile(pprof.Symbol)},
	{"GET", "/debug/pprof/trace", profile(pprof.Trace)},
}

// routes are the routes below /v1 and /iceberg/v1. TestOpenAPI compares them with the document in
// openapi.json.
var routes = []route{
	{"GET", "/v1/users", readAccess(getUsers, acl.Describe)},
	{"POST", "/v1/users", change(createUser)},
	{"PATCH", "/v1/users/{user}", change(changeUser)},
	{"DELETE", "/v1/users/{user}", change(deleteUser)},
	{"GET", "/v1/acls", readAccess(getRules, acl.Describe)},
	{"POST", "/v1/acls", change(createRules)},
	{"DELETE", "/v1/acls", change(deleteRules)},
	{"GET", "/v1/acls/why", readAccess(getWhy, acl.Describe, acl.DescribeConfigs)},
	{"GET", "/v1/quotas", readAccess(getQuotas, acl.DescribeConfigs)},
	{"PATCH", "/v1/quotas", change(changeQuotas)},

	{"GET", "/v1/openapi.json", func(s *Server) http.HandlerFunc { return s.inTime(getOpenAPI) }},
	{"GET", "/v1/cluster", read(getCluster)},
	{"PATCH", "/v1/cluster", change(changeCluster)},
	{"GET", "/v1/health", readAs(getHealth)},
	{"GET", "/v1/differences", read(getDifferences)},
	{"GET", "/v1/rates", read(getRates)},
	{"GET", "/v1/timeline", read(getTimeline)},
	{"GET", "/v1/clients", readAs(getClients)},
	{"GET", "/v1/client-metrics", readAs(getClientMetrics)},
	{"GET", "/v1/topics", readAs(getTopics)},
	{"POST", "/v1/topics", change(createTopic)},
	{"GET", "/v1/topics/{topic}", readAs(getTopic)},
	{"PATCH", "/v1/topics/{topic}", change(changeTopic)},
	{"DELETE", "/v1/topics/{topic}", change(deleteTopic)},
	{"POST", "/v1/topics/{topic}/records", writing(postRecords)},
	{"GET", "/v1/topics/{topic}/partitions", readAs(getTopicPartitions)},
	{"GET", "/v1/topics/{topic}/config", readAs(getTopicConfig)},
	{"GET", "/v1/topic-summaries", readAs(getTopicSummaries)},
	{"GET", "/v1/replica-sizes", readAs(getReplicaSizes)},
	{"GET", "/v1/subjects", readSchemas(getSubjects)},
	{"GET", "/v1/subjects/{subject}", readSchemas(getSubject)},
	{"GET", "/v1/explain/{topic}/{partition}", readAs(explainPartition)},
	{"GET", "/v1/audit", read(getAudit)},
	{"GET", "/v1/tier/verify", read(verifyTier)},
	{"POST", "/v1/audit", change(startAudit)},
	{"GET", "/v1/backups", read(getBackups)},
	{"GET", "/v1/backups/topics", read(getProtection)},
	{"GET", "/v1/region", read(getRegion)},
	{"POST", "/v1/link-check", change(checkLink)},
	{"GET", "/v1/links", read(getLinks)},
	{"POST", "/v1/links", change(createLink)},
	{"GET", "/v1/links/{link}", read(getLink)},
	{"PATCH", "/v1/links/{link}", change(changeLink)},
	{"DELETE", "/v1/links/{link}", change(deleteLink)},
	{"POST", "/v1/links/{link}/resume", change(resumeLink)},
	{"POST", "/v1/links/{link}/account", change(accountForLink)},
	{"POST", "/v1/links/{link}/verify", change(verifyLink)},
	{"POST", "/v1/links/{link}/cutover", change(cutOverLink)},
	{"POST", "/v1/links/{link}/back", change(returnLink)},
	{"GET", "/v1/groups", func(s *Server) http.HandlerFunc { return s.respond(s.getGroups) }},
	{"GET", "/v1/groups/{group...}", func(s *Server) http.HandlerFunc { return s.respond(s.getGroup) }},
	{"GET", "/v1/consumer-groups", readAs(whenServing(getConsumerGroups))},
	{"GET", "/v1/consumer-groups/{group...}", readAs(whenServing(getConsumerGroup))},
	{"DELETE", "/v1/consumer-groups/{group...}", change(deleteGroup)},
	{"GET", "/v1/lag/{group...}", readAs(whenServing(getLagHistory))},
	{"PATCH", "/v1/offsets/{group...}", change(resetOffsets)},
	{"GET", "/v1/transactions", readAs(whenServing(getTransactions))},
	{"GET", "/v1/transactions/{id...}", readAs(whenServing(getTransaction))},
	{"GET", "/v1/rebalance", read(getRebalance)},
	{"PATCH", "/v1/rebalance", change(changeRebalance)},
	{"GET", "/v1/rebalance/progress", func(s *Server) http.HandlerFunc { return s.getProgress }},
	{"PUT", "/v1/moves/{topic}/{partition}", change(startMove)},
	{"DELETE", "/v1/moves/{topic}/{partition}", change(cancelMove)},
	{"PUT", "/v1/nodes/{node}/drain", change(drain)},
	{"DELETE", "/v1/nodes/{node}/drain", change(undrain)},
	{"DELETE", "/v1/nodes/{node}", change(unregister)},
	{"GET", "/v1/may-stop/{node}", read(getMayStop)},
	{"GET", "/v1/search", ownRights(getSearch(false))},
	{"GET", "/v1/trace", ownRights(getSearch(true))},
	{"GET", "/v1/topics/{topic}/records", readRecords(pageParameters, (*recordsRequest).page)},
	{"GET", "/v1/topics/{topic}/records/{partition}/{offset}", readRecords("cut isolation", (*recordsRequest).one)},
	{"GET", "/v1/topics/{topic}/records/{partition}/{offset}/{part}", readRecords("isolation", (*recordsRequest).raw)},
	{"GET", "/v1/topics/{topic}/stream", streamRecords(streamParameters, (*recordsRequest).stream)},
	{"GET", "/v1/topics/{topic}/export", exportRecords(exportParameters, (*recordsRequest).export)},
	{"POST", "/v1/topics/{topic}/copy", copyRecords},
	{"GET", "/v1/tables", read(getTables)},
	{"GET", "/v1/tables/{topic}", func(s *Server) http.HandlerFunc { return s.respond(s.getTable) }},
	{"GET", "/v1/events", func(s *Server) http.HandlerFunc { return s.getEvents }},

	{"GET", "/iceberg/v1/config", read(getCatalogConfig)},
	{"GET", "/iceberg/v1/namespaces", read(getNamespaces)},
	{"GET", "/iceberg/v1/namespaces/{namespace}", read(getNamespace)},
	{"GET", "/iceberg/v1/namespaces/{namespace}/tables", read(getCatalogTables)},
	{"GET", "/iceberg/v1/namespaces/{namespace}/tables/{table}", func(s *Server) http.HandlerFunc { return s.respond(s.getCatalogTable) }},
}

// read is the handler of a route that changes nothing.
func read(get func(*Components, *http.Request) (any, int, error)) func(*Server) http.HandlerFunc {
	return func(s *Server) http.HandlerFunc { return s.respond(get) }
}

// readAs is like read, but the client need not have the right to describe the cluster: get shows
// only what [Components.mayRead] allows.
func readAs(get func(*Components, *http.Request) (any, int, error)) ownRights {
	return func(s *Server) http.HandlerFunc { return s.identified(s.respond(get)) }
}

// profile is the handler of a route below /debug/pprof.
func profile(h http.HandlerFunc) func(*Server) http.HandlerFunc {
	return func(s *Server) http.HandlerFunc { return s.profile(h) }
}

// Routes returns the method and the path pattern of each route, such as "GET /v1/topics/{topic}".
func Routes() []string {
	var all []string
	for _, r := range slices.Concat(nodeRoutes, routes) {
		all = append(all, r.method+" "+strings.NewReplacer("{$}", "", "...}", "}").Replace(r.path))
	}
	return all
}

func (s *Server) mux() http.Handler {
	mux := http.NewServeMux()
	own := map[string]bool{"GET /{$}": true, "GET /healthz": true, "GET /readyz": true}
	for _, r := range slices.Concat(nodeRoutes, routes) {
		pattern := r.method + " " + r.path
		handler, checks := r.handler.(ownRights)
		if checks {
			own[pattern] = true
		} else {
			handler = r.handler.(func(*Server) http.HandlerFunc)
		}
		mux.HandleFunc(pattern, handler(s))
	}
	mux.HandleFunc("/v3/", s.inTime(noProxyRoute))
	mux.HandleFunc("/iceberg/", s.inTime(noCatalogRoute))
	mux.HandleFunc("/v1/", s.inTime(func(w http.ResponseWriter, r *http.Request) { noRoute(w, r, mux) }))
	return s.guarded(mux, own)
}

// noRoute responds to a request without a route: 405 if the path has other methods, else 404.
func noRoute(w http.ResponseWriter, r *http.Request, mux *http.ServeMux) {
	var methods []string
	for _, method := range []string{"GET", "POST", "PUT", "PATCH", "DELETE"} {
		other := *r
		other.Method = method
		if _, pattern := mux.Handler(&other); strings.HasPrefix(pattern, method+" ") {
			methods = append(methods, method)
		}
	}
	if len(methods) == 0 || slices.Contains(methods, r.Method) {
		fail(w, http.StatusNotFound, "there is no %s %s; see docs/reference/http.md", r.Method, r.URL.Path)
		return
	}
	allow := strings.Join(methods, ", ")
	w.Header().Set("Allow", allow)
	fail(w, http.StatusMethodNotAllowed, "%s supports %s, not %s", r.URL.Path, allow, r.Method)
}
