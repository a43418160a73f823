// Package cluster contains tests with three real nodes: elections, metadata, replicas, restarts,
// handlers without a controller, real clients and groups while nodes and members are killed or
// frozen, and power cuts. Timeouts are generous; `chronik bench` measures times.
package cluster
