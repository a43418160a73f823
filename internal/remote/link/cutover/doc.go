// Package cutover ends a migration. It verifies topics (verify.go), opens them for writing
// (cutover.go), and can return them to the source (back.go).
//
// The client drives each of these by repeating one call, at any node (steps.go). A call derives the
// next step from the metadata. A step that takes longer than a call runs as a job.
package cutover
