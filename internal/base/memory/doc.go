// Package memory finds the memory limit of the process, and sizes budgets by it.
//
// Each package defines its budgets for a node with plenty of memory, and shrinks them with
// [Limit.Scale]. The limit is read once, at the start, and reaches the packages in config.Config.
// [OfCgroup] reads it from Linux.
package memory
