// Package check inspects links without changing either cluster. A check says whether a source can
// be migrated, and how much disk and time that takes (check.go, sizes.go). An account lists each
// topic, group and schema as copied, left out or failed (account.go).
package check
