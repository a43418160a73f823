// Package link copies topics from another Kafka cluster, the source, with their offsets.
//
// The metadata contain the links and the states of their topics and partitions
// ([metadata.Link]). The controller's node creates the topics and partitions that a link selects
// (discover.go), also in place of empty ones (takeover.go).
//
// Each node fetches the partitions that it leads: a fetcher decides what each
// partition needs (fetcher.go, prepare.go), and one session for each broker of the source fetches
// and appends (session.go, receive.go), unless a partition has to stop (stops.go). Secrets are
// files on the nodes (logins.go).
//
// The controller's node also copies schemas, configuration, offsets of groups, ACLs and quotas
// (copy.go). A check plans the same copies, and carries out none (check.go).
//
// An operator's client drives a verification or a cutover by repeating one call (steps.go). Each
// call takes the steps that the metadata call for; what takes longer is a job (jobs.go). An
// account says what has become of each topic, group and schema of the source (account.go).
//
// Invariants:
//
//   - A fed partition has the source's batches, unchanged but for a missing leader epoch and for
//     old message formats (legacy.go). Nobody else writes it.
//   - A log continues only after its end was compared with the source: by leader epoch and by its
//     last batch, after every error and every change of a leader on either side.
//   - A log passes an offset without its record only below the start in the metadata, or where the
//     source has a gap. That start rises only as an operator has decided, or for records that no
//     client can miss, and the status counts them.
//   - A topic becomes writable in one entry with its new leader epochs and producer IDs, and only
//     after it was sealed (open.go). It is never fed again.
//   - A topic of this cluster is replaced only if its leaders have found it empty while they barred
//     clients.
//   - A copy changes only ACLs and quotas that the link has made, and removes no schema or offset.
//     What it leaves out is a finding in the status.
//   - A node sends a login only to the addresses that came with it, and uses its own files and
//     roles only if a file of its operator says so.
//   - This package changes nothing at the source, except on request: the fence of a cutover, and
//     the records and offsets of a return (back.go).
//   - Everything is derived from the metadata, the logs and the source, so that any node can repeat
//     any step after a crash.
//
// Start reading at service.go, then fetcher.go and session.go.
package link
