// Package recovery implements `chronik recover`, which makes the survivors of a lost majority a
// working cluster. Package survivors does the work; this one has the flags and prints the report.
package recovery
