// Package search finds records by their words and fields.
//
// A search for a topic's records runs on the leaders of its partitions, which read and compare the
// records themselves. For topics with chronik.search=true, leaders also keep an index that says
// which parts of the log need not be read. Records without an index are read whole, so that a
// search always finds everything.
//
// # The index
//
// An index file covers a range of offsets below the last stable offset (package index). Such
// records never change, so a file stays valid on its node, whoever leads the partition. A new
// leader builds the files that its node lacks. One goroutine of the node builds the files, using a
// small share of the time. State: a [folder] for each partition, which is only a list of its files.
// Files are derived data: they are not synced, and damaged ones are deleted and rebuilt. So are
// files whose records the schema registry now decodes differently (schemas.go), or that the log has
// removed (erase.go).
//
// # A search
//
// The node that receives the request asks the leaders, in calls that end after a second. So a
// search ends soon after its client has gone, and continues after an election. Each answer has the
// matching records of partitions and the ranges that are left to search. Records that a leader
// cannot read, and partitions without a leader, are in the result ([Missing]). So is a cursor with
// the ranges that a limit has left unsearched (cursor.go).
//
// In each call, a leader first searches the local records of all partitions. Only then does it wait
// for the bucket, without a reader (bucket.go).
//
// # Counts and latest values
//
// These are searches that fail instead of reporting missing ranges. For a count (count.go) or a
// list of keys (latest.go), leaders answer with rows that summarize the records (tally.go), and the
// asking node adds them up in bounded memory (pass.go). The value of one key is a search for the
// newest match in each partition (key.go).
//
// # Selections
//
// An erasure asks for the positions of all records with certain keys or fields, aborted ones
// included (select.go, and select_scan.go on the leaders).
//
// Start reading at service.go, then search.go (the node that receives the request), answer.go and
// scan.go (the leaders), and indexer.go.
package search
