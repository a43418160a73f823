// Package txn coordinates transactions. For each transactional ID it keeps the producer's ID and
// epoch and the partitions of its transaction in __transaction_state, in Kafka's record formats
// (format-transaction-state.md), and writes the markers that end a transaction in
// its partitions.
//
// Owner of state: each partition of __transaction_state has a [Machine], owned by its shard
// (package coordinator). Handlers use [Service]. A sender owns the markers in flight. The state of
// transactions in a partition's log belongs to package log.
//
// Invariants, which invariants.go asserts where a single step can break them:
//
//   - A partition is in the transaction's committed state before the first batch of the transaction
//     is appended to it.
//   - The outcome is committed (PrepareCommit, PrepareAbort) before the first marker is sent, and
//     never changes.
//   - A transaction is complete once every marker is committed. Until then the transactional ID
//     cannot begin another transaction.
//   - A producer epoch belongs to one client. Epoch 32,767 is used only for fencing.
//   - A producer ID from before a restore, promotion or recovery neither begins nor commits a
//     transaction (inherited.go).
//   - After a reset of the WAL, a partition that no other replica restores takes no new transaction
//     and no coordinator's marker before its open transactions have ended (reset.go).
//
// Operations on a transaction whose markers are being written wait for up to 100 ms. After that the
// operations get CONCURRENT_TRANSACTIONS, on which clients retry.
//
// fencing.go remembers whether a timeout or a newer producer has fenced a client.
//
// Start reading at transaction.go, then machine.go and requests.go. The protocol is that of KIP-98,
// KIP-360 and KIP-890: clients of version 2 get a new epoch with each transaction, and the first
// batch adds its partition without a separate request.
package txn
