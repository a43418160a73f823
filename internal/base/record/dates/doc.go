// Package dates reads the times in records that people import: a record's timestamp, and the date
// and timestamp fields of a schema. CSV and JSON share it, so that they accept the same times.
// Queues read the delivery times in headers with it.
//
// It never guesses: where a text could mean two times, the error names the flag of
// `chronik produce` that decides. Start reading at [Notation].
package dates
