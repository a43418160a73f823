// Package traffic counts what the clients of a node write and read: in all, for the rates of the
// last hour, and by topic and writer, for the map of clients.
//
// Kafka's handlers report to a [Meter], which takes no lock and allocates only for a new writer or
// a new host of one. [Rates] samples the meter's totals. Each node knows its own clients; [Sum]
// and [MergeClients] combine the reports of several nodes. Start reading at meter.go.
package traffic
