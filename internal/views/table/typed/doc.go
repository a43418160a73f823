// Package typed defines how values with a schema become columns.
//
// A [Decoder] belongs to one schema: it lists the columns, and decodes each value into them. The
// packages avro and protobuf each have a Decoder. Both describe types as [Part]s, so that lists,
// maps, unions and empty records become the same columns in both.
//
// Start reading at decoder.go.
package typed
