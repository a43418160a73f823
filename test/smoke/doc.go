// Package smoke is the one run of real processes in `make test`: three nodes under load, of which
// each is killed once. It needs nothing but the binary. Package cluster has the longer tests.
package smoke
