// Package avro implements schema.Schema for Avro.
//
// [Parse] reads a text into a graph of types (parse.go), which keeps the order of properties that
// Confluent's canonical text needs (text.go). twmb/avro then validates the schema, and decides
// about compatibility; it names only one problem, so reads.go walks the graph to list them all.
//
// check.go validates a payload without building its value. decode.go and encode.go convert between
// payloads and JSON, which differs from Avro's JSON encoding: a union's value has a wrapper only
// where it needs one (union.go), and logical types are written as people write them (logical.go).
// [Schema.AppendStandard] reads Avro's own encoding.
package avro
