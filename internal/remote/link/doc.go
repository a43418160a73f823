// Package link copies topics from another Kafka cluster, the source, with their offsets.
//
// The metadata contain the links and the states of their topics and partitions ([metadata.Link]).
// This package runs each link on a node (service.go), and creates and deletes links (commands.go).
// Each step of a migration has a package below it, which imports only those listed before it:
//
//   - finding: warnings and refusals for the operator
//   - source: the client of the source
//   - target: this cluster, with its logins and the state of all its nodes
//   - feed: every node fetches the records of the partitions that it leads
//   - settings: the controller's node creates topics, and copies everything but records
//   - check: the report before a link is created, and the account of what it has copied
//   - compare: reads a partition in both clusters, and finds the first difference
//   - cutover: verifies topics, opens them for writing, and returns them to the source
//
// Package nodes tests all of them on whole nodes.
//
// Invariants:
//
//   - A fed partition has the source's batches, unchanged but for a missing leader epoch and for
//     old message formats. Nobody else writes it.
//   - A log continues only after its end was compared with the source: by leader epoch and by its
//     last batch, after every error and every change of a leader on either side.
//   - A log skips an offset only below the start in the metadata, or where the source has a gap.
//     That start rises only by an operator's decision, or past records that no client can miss. The
//     status counts the skipped offsets.
//   - A topic becomes writable in one entry with its new leader epochs and producer IDs, and only
//     after it was sealed. It is never fed again.
//   - A topic of this cluster is replaced only if its leaders have found it empty while clients
//     could not write it.
//   - A link changes only ACLs and quotas that it has created, and removes no schema or offset. The
//     status lists everything that it leaves out.
//   - A node sends a login only to the addresses that came with it. It uses its own files and AWS
//     roles only for a login that its operator has put on its disk.
//   - A link changes nothing at the source, except on request: the fence of a cutover, and the
//     records and offsets of a return.
//   - Everything is derived from the metadata, the logs and the source, so that any node can repeat
//     any step after a crash.
package link
