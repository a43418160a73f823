// Package apply is `chronik apply` and `chronik export`, and applies the file that the key
// apply.file names inside a node.
//
// A run reads the cluster, makes a plan, has the cluster check the plan, and then runs the steps
// until one fails. Nothing is remembered between runs: each step leaves a state from which a new
// plan continues, so a failed run is repeated, and several nodes may apply the same file at once.
//
// Start reading at plan.go. command.go and node.go are its two users.
package apply
