// Package subjectapi has the routes of /v1 that read and change the schema registry, and the
// registry's metrics. The REST API of the registry is in package schemaapi, and has a port of its
// own.
package subjectapi
