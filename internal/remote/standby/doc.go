// Package standby lets this cluster follow another one through the bucket, and replace it
// (docs/features/region.md).
//
// The metadata name the followed directory ([metadata.Image.Follows]). From then on the
// controller's node copies topics, configuration, access and the offsets of groups from the other
// cluster's backups (lead.go), and each node appends the batches in the other cluster's packs to
// the partitions that it leads (records.go). The older part of the records is the other cluster's
// tier, which this cluster reads but does not change. If the tier is a copy, the nodes load it onto
// their disks first (load.go).
//
// Invariants:
//
//   - Until it is promoted, this cluster writes and deletes nothing in the directory, and nobody
//     else writes mirrored partitions.
//   - A log gets only batches that continue it, all of one leader's history (plan.go).
//     Records that are no longer in any pack are in the tier, and the log then continues at the
//     tier's end.
//   - A pack counts only if its writer owned the directory after the pack was listed. A promotion
//     first takes the directory over, and lists the packs afterwards: it sees all records that the
//     other cluster counted as published.
//   - A marker that commits a transaction is appended only when everything that the transaction
//     wrote is published. So a promotion can leave each transaction in all of its partitions or in
//     none, together with its offsets (decisions.go).
//   - Records go only if the followed cluster has deleted them or their topic, by the topic's
//     retention and compaction, or at an operator's request. A topic that leaves the backup stays
//     (kept.go). A deletion does not apply to later records with the same offsets (reused.go).
//   - A log that begins too late is emptied only if the bucket has all its records (refill.go).
//   - Retention and compaction wait until the queues that may hold a record are here (holds.go).
//   - The lists of erased offsets arrive before the promotion, and fetches leave those records out.
//   - The packs of the replaced cluster stay until this cluster has uploaded their records
//     (promote.go).
//   - Everything is derived from the metadata, the bucket and the logs. So each step can be
//     repeated after a crash, by any node.
//
// A restore is the same: the new cluster takes the directory over, and then follows and replaces
// the lost cluster at once (metadata.RestoresKey).
//
// Start reading at service.go, then lead.go, records.go and promote.go.
package standby
