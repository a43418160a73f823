// Package state reads and writes the YAML file of `chronik apply` and `chronik export`.
//
// The reader works on YAML's syntax tree and lets the field decide the type of a value, so a topic
// named no or 010 keeps its name. It checks all that can be checked without a cluster, and returns
// every error with its line and field.
//
// Start reading at state.go. tree.go has YAML's rules.
package state
