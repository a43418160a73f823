// Package table writes the records of topics with chronik.table=iceberg as Apache Iceberg tables
// into the bucket, each record exactly once.
//
// The leader of a topic's first partition coordinates its table (coordinator.go). At each interval
// it asks each leader for a Parquet file with the new committed records (leader.go). It then
// commits the files together with the next offset of each partition. Both are in the same
// metadata.json, which only one writer can create. So the next commit always continues from the
// offsets of the last one: after a crash, after a lost response, and with two coordinators at once.
// Files that no commit names are deleted days later.
//
// Leaders remember only where the table ends, so that retention can wait for it (ends.go).
//
// If records do not fit the table's columns, a leader returns their shape instead of a file; the
// coordinator adds the columns and asks again (collect.go). If a field's type changes, it rewrites
// the table in steps (rewrite.go). The packages schema, datafile and iceberg know columns, Parquet
// and Iceberg's metadata, but nothing of topics.
//
// Values with a schema are read by package typed, and package registry finds their schemas. If a
// topic loses records, so does its table (lost.go). The undo of a deletion continues it (undo.go).
// The commits of a copy of the cluster are undone (foreign.go).
//
// Erased records leave the table with all its history (erased_rows.go), and the coordinator tells
// their receipt (erased_receipt.go). The table outlives the log, so it is searched too (scan.go).
//
// A topic can have a second table, with the latest row of each key. The same node derives it from
// the first one (latest.go, package latest), which records where it may lack tombstones (gaps.go).
//
// All work is off the produce path: a node builds files in at most a quarter of its processors (see
// [pace.CPU]), one for each of those (slots.go), and each in about 64 MiB of memory. Start reading
// at service.go, then coordinator.go and leader.go.
package table
