// Package input reads what users give to several commands: partitions, positions, passwords and the
// sources of a node's configuration. flags.go adds hints to errors in arguments and flags. Start
// reading at values.go.
package input
