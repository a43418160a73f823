// Package erasure completes the receipts of erasures, and erases the listed records from a node's
// replicas. The metadata own the lists and the receipts; README.md has the whole mechanism.
//
//   - [Receipts] runs on each node. On the controller's, it asks all nodes what their places still
//     wait for, and commits the answers. It stores nothing, so any node can take over.
//   - A [Check] answers for one place on one node. A place without one waits for ever.
//   - [Replicas] rewrites a node's logs, and is the check for them, the WAL and damaged/. It also
//     removes what the search could not see (heads.go, compacted.go).
//
// A cluster that has never erased a record only waits here for a change of the metadata.
//
// Start reading at receipts.go, then replicas.go.
package erasure
