// Package traffic counts what the clients of a node write and read: in total, for the rates of the
// last hour; by topic, for the rates of the last minute and the traffic between racks; and by topic
// and writer, for the map of clients.
//
// Kafka's handlers report to a [Meter]. It locks or allocates only for a new writer, a writer's new
// host, and a topic's first traffic in a step. [Rates] samples the meter. Each node knows its own
// clients; [Sum] and [MergeClients] combine the reports of several nodes. Start reading at
// meter.go.
package traffic
