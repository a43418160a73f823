// Package chans has the uses of a channel of empty structs: waking a goroutine ([Signal]), telling
// whether something has ended ([Closed]), sharing one result ([OnceValue]), and limiting how many
// run at once ([Semaphore]). Work of different weights, such as bytes, uses
// golang.org/x/sync/semaphore or a wire.Budget instead.
package chans
