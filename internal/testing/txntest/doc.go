// Package txntest makes the two kinds of transactional producers, as clients and as batches.
//
// A producer of KIP-890 gets a new epoch with each marker, so its ID and epoch identify a
// transaction. The others do not: after a commit, an abort and another commit, a log has three
// transactions that differ only in their offsets. Code that confuses them passes every test with
// franz-go's defaults, and every test in which a producer has only one transaction.
package txntest
