// Package smoke has the runs of real processes in `make test`: three nodes under load, of which
// each is killed once, and the commands of the README and the tutorial. It needs only the binary
// and bash. Package cluster has the longer tests.
package smoke
