// Package space owns the free space of a disk. Whatever writes more than a few bytes asks the
// [Disk] first, and names its [Rank]. As the disk fills, the ranks are refused from the lowest up.
// So the last space goes to the work that frees space, and the space before it to consumers.
//
// That order binds only this process. Another program may take every free byte, also those that
// are freed a moment later. So the disk keeps reserve files, whose blocks pass to a write-ahead
// log without ever being free (reserve.go).
//
// # The states of a disk
//
// All limits are multiples of disk.free.min.bytes. Space that is about to come back counts as
// free, except for Exhausted. Even a Full disk takes records, down to 1 ×.
//
//	state      free space                       what follows
//	Low        below 8 ×, or a tenth of the     retention waits for no table, and only briefly
//	           disk                             for the backup
//	Lacks      below 4 × at the last check      the node tells the others, and its tiered
//	                                            partitions are uploaded early
//	Short      Lacks, now or in the last 30 s   deleted records return their space at once, and
//	                                            copies of tiered records are released
//	Cramped    below 4 ×, even once uploads,    a leader deletes early if all replicas are
//	           compaction and rewrites are done cramped
//	Full       below 2 ×, until it is 3 × again the node is demoted. If it is also cramped, the
//	                                            partitions that need it delete early
//	Tight      below 1 1/4 ×, or records were   small topics may delete early too
//	           refused in the last 3 s
//	Exhausted  below 1/8 ×, or a write-ahead    no node writes records of its deletions to the
//	           log has taken a reserve file     metadata
//
// Cramped is a method of reclaim.Relief, which knows that work. The others are methods of [Disk].
// Start reading at disk.go.
package space
