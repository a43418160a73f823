// Package iceberg reads and writes the metadata of Apache Iceberg tables, version 2, in a bucket.
//
// A table is a directory with the subdirectories data and metadata. Each commit creates
// metadata/v<N>.metadata.json, which fails if another writer has created it: of two writers, one
// wins, and the other loads the table again. All other files of the commit are written first. If
// the response is lost, the writer reads the file to learn who won. Only version-hint.text is ever
// overwritten; it helps engines without a catalog to find the last version.
//
// [Table] is one version of a table, with the changes that lead to the next: [Table.Append],
// [Table.Replace]. A table has no partitions: engines skip files by their statistics instead.
//
// [Table.Erase] and [Table.DeleteUnnamed] remove every trace of some rows (erase.go).
//
// Iceberg's paths are absolute, so a table in a copy of its bucket needs [Table.Relocate].
//
// A table that is derived from another one has no history, and its own rules for deleting files
// (derived.go, derived_delete.go).
//
// Start reading at table.go, then metadata.go and manifest.go.
package iceberg
