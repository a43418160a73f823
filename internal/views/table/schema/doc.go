// Package schema describes the columns of a table, and derives them from JSON values.
//
// A [Schema] is immutable. Its first column, kafka, is a struct with Kafka's own data of a record;
// the other columns hold the fields of values. A [Shape] collects the values and schemas that did
// not fit the columns; [Schema.Evolve] adds columns for them. No column is removed or renamed, and
// a type changes only as Iceberg allows, so that all files of a table can be read with its last
// schema. The exception is a field whose type changes by a rewrite of all files (rewrite.go).
//
// A JSON field can have several columns, because its values can have several types: price (long),
// price_double and price_text. A value is in the first column that holds it without loss. Column
// names are those of the JSON fields, unless an engine that ignores case could confuse two.
//
// A column also remembers which fields of Avro and Protobuf schemas it holds (comment.go), so that
// they find it again under another name or in another order (match.go).
//
// Start reading at schema.go, then evolve.go and stated.go.
package schema
