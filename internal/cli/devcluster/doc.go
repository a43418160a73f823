// Package devcluster runs several chronik nodes as processes on this machine. It creates a
// directory with a node.toml for each node, picks ports, and starts and stops the processes.
// `chronik dev`, the benchmarks and the tests of whole clusters use it.
//
// A process belongs to the caller of [Start], and ends with the calling process. All settings of a
// node are in its node.toml, so that `chronik start --config DIR/node-1/node.toml` runs the same
// node. Start reading at layout.go, then supervisor.go.
package devcluster
