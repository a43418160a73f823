// Package web is the node's HTTP server, without its features. It owns the listener, logins,
// permissions, the checks against requests from other sites, limits, and the forwarding of requests
// to other nodes. By itself it serves /healthz, /readyz, /metrics and /debug/pprof.
//
// Each feature brings its routes and metrics as a [Feature]; node/broker/routes.go lists them. A
// [Route] declares who may call it, and the server checks that before the [Handler] runs. A change
// runs through Kafka's API, so that HTTP and Kafka clients have the same ACLs and quotas. The
// console (sessions.go) and other nodes (forward.go) call the same routes inside the process.
// docs/reference/http.md lists the permission that each route needs.
//
// Start reading at routes.go. reads.go decides who may read, allowed.go who may make changes,
// permissions.go which ACLs a route needs, and request.go what a client sees.
package web
