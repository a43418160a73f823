// Package panics tests on whole nodes what a panic ends, and how a broken invariant is reported;
// see packages contain and invariant. It has only tests. They are apart from others, and not
// parallel, because all nodes of a process report each panic.
package panics
