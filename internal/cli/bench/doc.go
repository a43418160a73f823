// Package bench is `chronik bench`, which measures Kafka-compatible brokers.
//
// Two drivers load a broker. "client" uses franz-go and measures what applications see. "raw" sends
// prebuilt Produce and Fetch requests over plain sockets and only checks the responses, so that the
// broker is the bottleneck. Workloads read back all acknowledged records.
//
// A workload gets its topic from [OnTopic], and runs its connections with [Drive]. Start reading at
// options.go and produce.go. Package lab builds the measurements for developers from these parts.
package bench
