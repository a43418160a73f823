// Package lab has the subcommands of `chronik bench` that only developers of chronik need. They are
// hidden from the help; docs/internals/performance.md lists them. They stay in the binary, because
// releases have documented them, and commands are stable. New measurements belong below test/.
//
// Most start their own nodes. Two are references for the others: the ceiling, a minimal replicated
// log, and discard, a broker that acknowledges records without storing them. Start reading at
// command.go; for the suite, at comparison.go, and for its workloads at the table in suite_rows.go.
package lab
