// Package panics tests on whole nodes what a panic ends; see package contain. It has only tests.
// They are apart from others, and not parallel, because all nodes of a process report each panic.
package panics
