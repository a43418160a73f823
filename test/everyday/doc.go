// Package everyday checks that no ordinary situation is worse than in earlier releases
// (`make everyday`, as root).
//
// A rule that deletes, refuses, delays or stops has its own tests for the fault that it prevents.
// They do not show what else it hits: a limit for an overloaded disk can also throttle a disk that
// is merely slow. So each such rule has a situation here, in which it could fire but should not.
//
// A situation is a script that records outcomes, such as acknowledged records or an exit code. It
// runs with today's build and with each earlier release at the same time, so that a busy machine
// slows all of them alike. The script expects no value. Instead, today's outcome must be no worse
// than that of any release.
//
// Start reading at everyday_test.go, which lists the situations, then outcomes_test.go.
package everyday
