// Package backup saves the state that tiering does not upload, so that a cluster can be restored
// from the bucket alone: the metadata, the committed offsets of groups, and the states of share
// groups (node.go).
//
// The controller's node writes the metadata as a numbered object whenever the metadata have changed
// (chain.go). A number is written once, and each object names the clusters that have owned the
// directory. So a cluster that is restored takes the directory over by writing the next number, and
// the original cluster, if it still runs, notices the takeover and stops using the bucket
// ([Service.Fenced]).
//
// Copies of one cluster's disks have the same ID. Claims tell their histories apart (claim.go,
// history.go), and probes show which nodes have the same bucket (sharing.go). All other writers of
// the node use the bucket through [Service.Guarded], which needs both proofs, and a [Custody] tells
// the replicas whether they may delete their copies of uploaded records.
//
// Each node also writes the state that only this node knows: the ends of the partitions that it
// leads, and the offsets of the groups that it coordinates (node.go, report.go). A restore
// (restore.go) runs on the controller's node, and continues after a change of the controller; the
// groups' coordinators commit the saved offsets (node.go).
//
// The bucket may have uploads that the last backup lacks. A restore adds them to its image
// (found.go), and accounts for everything else in its result (result.go). The new cluster then
// saves the records that it took over (save.go).
//
// The survivors of a lost majority read the bucket and claim it while they are stopped
// (survivors.go).
//
// The formats are in docs/internals/format/backup.md.
package backup
