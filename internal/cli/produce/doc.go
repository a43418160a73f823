// Package produce implements `chronik produce`. input.go reads records; delivery.go
// waits for their acknowledgements. Start reading at produce.go.
package produce
