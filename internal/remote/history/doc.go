// Package history chooses which records in the bucket make up a partition's log.
//
// After an unclean election or a restore, the bucket has two histories of a partition, with
// different records at the same offsets. Suppose that epoch 4 has packed offsets 0 to 39, and the
// only entry of epoch 5, from 13 on, is damaged. After a clean election the log has 40 records,
// after an unclean one 13. No rule on the entries gets both cases right, so each pack also says
// where the leader epochs of its writer's log begin: its [Lineage].
//
// [Choose] turns such facts into a [Plan], without I/O or a clock:
//
//  1. The newest leader that has left a lineage defines the history. A log that can no longer
//     change, such as a standby's, ends where it is if it differs from that history.
//  2. Each source counts below the offset at which its lineage parts from that one.
//  3. An earlier owner's packs count only where its successor took them. Epochs are not enough
//     here, because a restore writes abort markers in old epochs.
//  4. A hole below a promised end is a gap. Above it, the log ends.
//  5. If that leader has no record from the fork on, the records that its election has cut off may
//     be the last copy. They count, as doubtful, unless they were kept for undo.
//
// Restores, their dry runs, standbys, `chronik recover` and kept cut-offs all use that plan. Start
// reading at choose.go.
package history
