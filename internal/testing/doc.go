// Package testing holds what only tests use.
//
//   - testkit: seeds, deadlines and polling
//   - sim: whole clusters on fake time, with faults
//   - tidy: the rules of the source tree and the manual
package testing
