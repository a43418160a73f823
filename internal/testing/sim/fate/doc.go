// Package fate is the ledger of the simulation's TestDeletions. From users' requests and settings
// alone, it knows for each acknowledged record whether it must stay, may go or must be gone, and by
// when. It imports nothing of the product, so that it cannot share the product's mistakes.
//
// A change is told twice. From its request on, it allows what it would delete, and the settings
// before it demand nothing. From its confirmation on, it demands, and they allow no more. What has
// once been allowed stays allowed, because the ledger does not know when a node acts.
//
// Start reading at log.go for the requests, then rules.go and disks.go. check.go compares, and
// standby.go does so for a standby.
package fate
