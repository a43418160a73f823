// Package comparison compares chronik with another broker under the loads of package steady: it
// searches for the highest sustained rates, judges the targets, and writes the tables and the plot.
//
// Start reading at [Comparison], which decides on the runs and does no I/O itself.
// docs/internals/performance.md describes the method.
package comparison
