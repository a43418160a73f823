// Package registry finds the schemas of values that Confluent's serializers wrote: each value, or a
// header, begins with the number of its schema in a schema registry.
//
// [Decoders] is a typed.Source with the decoders of all schemas in use. It sends no requests while
// a file is written: a record with an unknown schema stops its partition, and the schema is loaded
// before the next file (leader.go of package table). It reads schemas through [Schemas], with the
// cache of serde.
package registry
