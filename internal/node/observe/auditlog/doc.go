// Package auditlog writes who was refused and who changed what, as one JSON object per line.
//
// A [Log] has a queue and one goroutine that writes to the file, so that no request waits for the
// disk. Equal refusals are written once a minute with a count of the omitted repetitions; changes
// are never left out unless the queue is full, which the log itself reports. The log contains no
// passwords, and no values of configuration keys that may hold passwords.
//
// Start reading at log.go. docs/reference/security.md describes the fields.
package auditlog
