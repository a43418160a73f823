// Package auditlog writes who was refused and who changed what, as one JSON object per line.
//
// A [Log] has a queue and one goroutine that writes to the file, so that no request waits for the disk. Equal refusals are written once a minute
// with the number of those that were left out; changes are never left out unless the queue is full, which the log itself reports. It contains no
// passwords and no values of configuration keys that may have some.
//
// Start reading at log.go. docs/operate/security.md describes the fields.
package auditlog
