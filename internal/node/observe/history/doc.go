// Package history keeps timed samples of the last hour in memory, for graphs.
//
// A [Ring] has at most one sample for each of its steps, so the step bounds its memory. The package
// starts no goroutine and takes no lock: the owner of a ring takes the samples, and guards the
// ring.
package history
