// Package httpapi is the node's HTTP server: /metrics in Prometheus's format, /healthz, /readyz,
// /debug/pprof, and /v1, which returns the state of the cluster, its topics, partitions and
// consumer groups as JSON, streams events, and changes the cluster. Package api has the bodies.
//
// The broker attaches the node's components once they are open (see [Components]). Metrics and /v1
// compute state from the components with the same functions. A change runs through Kafka's API on
// the same node, so that both have the same rules; allowed.go decides who may request a change.
// reads.go and reads_records.go decide who may read, visible.go what a client sees, site.go keeps
// web pages out, login_limit.go slows down guessing, and logins.go and refusals.go record who was
// refused. The console (visitors.go, logouts.go) and other nodes (forward.go) call the same routes
// inside the process. docs/reference/security.md lists what each route reveals. The server owns its
// listener and its goroutines, which end with Close. Start reading at server.go; the routes of /v1
// are in routes.go, the metrics in metrics.go.
package httpapi
