// Package datafile writes records as Parquet files with Iceberg's field IDs.
//
// A [Writer] has the columns of one schema. It puts each field of a JSON object into the first
// column that holds it without loss. If a field has no such column, the whole value is kept in the
// column kafka.value, and [Writer.Misses] says which columns would have held it. [Writer.Copy]
// combines small files into a large one, and converts columns whose type has changed (rewrite.go).
//
// A file is built in memory, which the caller bounds by [Writer.Size]. Start reading at writer.go,
// then column.go, json.go and typed.go.
package datafile
