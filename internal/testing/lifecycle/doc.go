// Package lifecycle says what happens to each kind of state when a topic is deleted, trimmed or
// forked, or its cluster is restored or fails over, and tests that on whole nodes with fake time.
//
// One table has the answers (table_test.go). docs/reference/lifecycle.md is generated from it, and
// a new kind of stored state fails TestEveryStateHasARow until a row names it.
//
// TestScenario lets an operator take random steps in a cluster that uses all these features.
// A ledger applies the table to each step, and the primary and its standby must then reach the
// ledger's state. The operator waits for the backup before each disaster, so nothing may be
// lost; the simulation tests disasters that interrupt work.
//
// A seed determines the steps, but not the order of goroutines. In this directory:
//
//	CHRONIK_SEEDS=100 go test -tags synctests    # the seeds 1 to 100
//	CHRONIK_SEED=7 go test -tags synctests -v    # one seed, with its steps
//
// Start reading at table_test.go, then at ledger_test.go and scenario_test.go.
package lifecycle
