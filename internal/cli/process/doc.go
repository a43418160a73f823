// Package process adapts the process to a command: its signals, the slack of its timers, and its
// resident memory. In tests, a [Sandbox] replaces the network and the nodes' disk.
package process
