// Package quota measures what clients use of a node and computes how long those that exceed their quotas must pause.
//
// Quotas are in the metadata ([metadata.Quotas]) and apply to each node separately. As in Kafka, a client can use the quota of ten
// seconds at once; after that, it pauses after each request for as long as its quota needs for it (KIP-13). Clients with a quota for
// "each user" or "each client ID" are measured separately. The server bounds the pauses; use
// that a pause has not paid for remains, until the quota changes.
//
// A [Tracker] owns all measurements. A connection keeps a [Client] and renews it with [Tracker.Client] for each request, which costs
// nothing while there are no quotas.
package quota
