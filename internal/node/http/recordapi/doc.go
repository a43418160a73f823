// Package recordapi has the routes that read, stream, export, search, produce and copy records, and
// it mounts the routes of Confluent's REST Proxy. Packages records, search, producer and restproxy
// do the work; this package parses requests, checks permissions and limits the memory in use.
package recordapi
