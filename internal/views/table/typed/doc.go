// Package typed defines how values whose schema states their types become columns.
//
// A [Decoder] has one schema: it names the columns, and decodes each value into the values of these
// columns. The packages avro and protobuf each have a Decoder; they describe types as [Part]s, so
// that lists, maps, unions and empty records become the same columns everywhere.
//
// Start reading at decoder.go.
package typed
