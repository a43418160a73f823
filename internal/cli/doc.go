// Package cli implements the command line. `chronik start` runs a node; the other commands are
// clients of a node or of any other Kafka-compatible broker.
//
// Each command has its own file. root.go assembles them and defines the exit codes;
// configuration.go loads a node's configuration from flags, environment and file. Start reading at
// root.go.
//
// The commands use bench for measurements, verify for tests of a running cluster, and devcluster
// for the processes of a cluster on one machine.
package cli
