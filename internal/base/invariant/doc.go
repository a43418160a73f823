// Package invariant reports states that only a bug can cause. A client's input, a damaged disk and
// the data of an older release never do.
//
// A package keeps its assertions in a file invariants.go, and calls each where the state changes:
//
//   - [Broken] comes before a step that would destroy or misplace records. Its caller leaves that
//     step out, and returns the error.
//   - [Report] is for all others. Its caller goes on as if there were no assertion.
//
// The process does not end, because the same bug would end each replica or controller in turn. A
// node logs the first violation at each place, counts them all, and shows them in health
// (node/broker/invariants.go). A test ends at once, and the suites of real nodes look for
// [Message] in the nodes' output.
//
// # Writing an assertion
//
// A false alarm is a bug, too. State that was read from a disk may already violate a rule, so
// assert what a step does, not what it finds: check that a rule which held before the step still
// holds after it. Do not assert what another goroutine may change between the two reads.
//
// Test the condition first, and call this package only if it fails. The arguments of a call escape
// to the heap, so pass values rather than pointers into the caller's stack.
//
// The package's only state is the set of functions that [Watch] has registered. As in package
// contain, it belongs to the process, so that pure code needs no reference to its node.
package invariant
