// Package seeded builds test binaries in which a bubble of testing/synctest is a function of a
// seed. Only the simulation uses it; releases and all other tests run on Go as it is installed.
//
// A bubble has fake time, but Go still leaves the order of goroutines, select, maps, timers that
// tie and math/rand to chance. [Build] edits copies of a few files of the runtime and of package
// context, and compiles with -overlay. A process that starts with [Env] then has one processor,
// switches goroutines only where they block, and draws every choice from one generator.
//
// Addresses still differ between runs. Code in such a bubble must not act on the order of a map
// whose keys contain pointers, and must not make use of real time, sockets or runtime.GC.
//
// With CHRONIK_SCHEDULE_LOG=1, the process prints a line to standard error whenever a goroutine of
// the bubble resumes. If two runs of a seed differ, the cause is just before the first line that
// differs.
package seeded
