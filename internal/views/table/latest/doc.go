// Package latest keeps an Iceberg table with the latest row of each key of a topic. It derives that
// second table from the topic's first one, and reads no log.
//
// Within a partition, the latest row has the highest offset. Among those of several partitions, it
// has the highest timestamp, and then the highest partition, as in `chronik get`. If it is a
// tombstone, the key has no row. The result depends only on the first table's rows, and not on how
// they were divided into rounds.
//
// A [Round] reads the keys of the first table's new rows and of the second table, and marks the
// rows to add and to drop (choose.go). It then rewrites the files with marks (rewrite.go), and
// commits them together with its [State]. If the first table has changed in any other way than by
// new rows, the round begins with an empty table. Readers see the old one until its commit.
//
// Package table runs the rounds, and package iceberg deletes the replaced files. Start reading at
// round.go.
package latest
