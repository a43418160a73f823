// Package lag computes the lag of the consumer groups that a node coordinates, for /v1 and the
// metrics: of single groups (logs.go), of a page out of many groups (list.go), and over the last
// hour (history.go).
//
// Lag is computed in three steps of rising cost. The bounds of the partitions give an upper limit.
// Subtracting markers and aborted records needs the headers of batches, and the lag in seconds
// needs a record. A list takes the first step for all groups, and the others only for its page.
//
// The lag of a share group has two parts (queues.go): the unfinished records of its window, and the
// log after the window, which is counted like any lag. A window comes from the partition's leader
// while it is in use (leaders.go), otherwise from the coordinator. queue_waits.go says what holds
// such a group up, and readers.go how far each group is from a given record.
//
// causes.go explains the lag of the other groups, traps.go what stops them without any lag, and
// deleted.go what retention takes from them.
//
// progress.go has what the metrics and health need of all groups at once: ages that cost no record,
// and the partitions in which records wait for a member. lost.go says whether a group without
// members has failed, and changelogs.go which topics it has only for its state.
//
// State: [History] has the samples of the groups that clients have asked for, [Tails] the ends of
// logs without records, and [Arrivals] the ends of partitions without a committed offset.
package lag
