// Package steady measures brokers under a steady load: the delay from producer to consumer at fixed
// rates, the highest sustained rate, CPU time, and what reaches the disk.
//
// The load is an open loop. Each record has a due time that does not depend on the brokers, and its
// delay counts from that time, so a stall shows in all records that it holds up.
//
// Start reading at [Run], which measures one rate. test/lib/comparison compares products with it.
package steady
