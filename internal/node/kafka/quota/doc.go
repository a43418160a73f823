// Package quota measures the clients' use of a node and computes how long clients that exceed their
// quotas must pause.
//
// Quotas are in the metadata ([metadata.Quotas]) and apply to each node separately. As in Kafka, a
// client can use the quota of ten seconds at once; after that, the client pauses after each request
// for as long as the quota takes to cover the request (KIP-13). Clients with a quota for "each
// user" or "each client ID" are measured separately. Package listener bounds the pauses; excess
// usage that a shortened pause does not cover is carried over until the quota changes.
// Connections that share a quota take turns (turns.go).
//
// A [Tracker] owns all measurements. A connection keeps a [Client] and renews it with
// [Tracker.Client] for each request, which costs nothing while there are no quotas.
package quota
