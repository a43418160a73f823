// Package linkapi has the routes, metrics and health checks of links, which copy topics from
// another Kafka cluster. Package link does the work; this package checks requests and builds the
// responses.
package linkapi
