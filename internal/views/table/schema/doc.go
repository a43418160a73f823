// Package schema describes the columns of a table, and derives them from JSON values.
//
// A [Schema] is immutable. Its first column, kafka, is a struct with Kafka's own data of a record;
// the other columns hold the fields of values that are JSON objects. A [Shape] collects the values
// that did not fit the columns of a schema; [Schema.Evolve] adds columns for them. Columns are only
// added: none is removed, renamed or changed, so that all files of a table can be read with its
// last schema.
//
// A JSON field can have several columns, because its values can have several types: price (long),
// price_double and price_text. A value is in the first column that holds it without loss. Column
// names are those of the JSON fields, unless an engine that ignores case could confuse two.
//
// Start reading at schema.go, then evolve.go.
package schema
