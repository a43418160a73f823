// Package histogram counts latencies and returns their quantiles. Benchmarks and `chronik verify`
// use it.
package histogram
