// Package produce implements `chronik produce`. input.go and the import files read records,
// pipeline.go checks them, placement.go decides their partitions, and delivery.go waits for their
// acknowledgements. Start reading at produce.go.
package produce
