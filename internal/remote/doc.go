// Package remote holds the code that uses an object store or another cluster. An upload starts in
// tier, has the layout of format, and goes to a bucket. A node without a bucket runs only link.
//
//   - bucket, format: object stores and directories; the objects that hold records
//   - tier, recall: uploads of the older part of logs, or of whole copies; fetches from there
//   - ownership: the proof that this cluster may write to its directory in the bucket
//   - backup, restore: the metadata and the offsets of groups in the bucket; reading them back
//   - publish, standby: the newest records for a second region; the cluster that follows them
//   - history: which records in the bucket make up a log, after elections and restores
//   - coverage: the rules between tier and publish: what may be uploaded, what is still needed
//   - carryover: the settings from the nodes' files that a restored cluster needs, too
//   - undo: deleted topics and records that come back into the running cluster
//   - transit: records for followers in other racks, which take the bucket instead of the network
//   - link: topics that are copied from another Kafka cluster; it needs no bucket
//   - nodes: only tests, of the above on whole nodes; those of links are in link/nodes
package remote
