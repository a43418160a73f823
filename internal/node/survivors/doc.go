// Package survivors makes the stopped nodes that are left of a cluster without a majority a working
// cluster. It is the inside of `chronik recover`.
//
// [Recover] runs on each survivor. The one with the lowest ID leads: it collects a survey of each
// data directory (survey.go) over the cluster port (exchange.go), checks that no other node answers
// (probe.go), decides on the new metadata (plan.go, partition.go), and has each survivor store
// that decision (install.go). [Rivals] runs in the nodes of the recovered cluster.
//
// Invariants:
//
//   - A data directory leaves the old cluster in one step, when its identity gets the new
//     metadata.Lineage. The decision is durable before, so an interrupted run can be completed.
//   - All survivors store the same decision. The leader stores it first.
//   - The lost nodes are fenced from the bucket before any survivor can start.
//   - A dry run, a refusal and a declined confirmation leave a member of the old cluster.
//
// Start reading at recover.go. format-recovery.md describes the formats.
package survivors
