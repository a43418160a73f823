// Package schemaapi is the REST API of Confluent's Schema Registry, over package schemas
// (docs/features/schemas.md). It runs in a web.Server, which provides the listener, TLS and
// logins.
//
// A handler reads the parameters, checks the client's permissions (access.go), calls the registry
// and appends the response to a pooled buffer. The package owns no state but counters and slots.
//
// Start reading at api.go.
package schemaapi
