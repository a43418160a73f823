// Package broker assembles a node: it opens storage, metadata, partitions, coordinators, API
// handlers and listeners in this order, and closes them in reverse. The simulated cluster uses the
// same constructor with another file system, clock and network.
//
// The package owns the process file in the data directory (chronik.pid) and the current broker
// configuration. Start reading at broker.go.
package broker
