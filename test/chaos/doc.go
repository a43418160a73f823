// Package chaos changes a cluster of real nodes while a producer writes with acks=all. At the end,
// every replica must be in sync and every acknowledged record must be stored once, in order.
//
// `make chaos` runs random changes and faults: start reading at chaos_test.go, then
// operations_test.go; network_test.go cuts and delays connections between nodes. `make day` runs
// the planned changes one after the other and measures the latency: see day_test.go. `make moves`
// measures it during moves alone: see moves_test.go.
package chaos
