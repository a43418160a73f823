//go:build integration && synctests

package sim

// tagged: the client library is built with channels instead of mutexes. Fake time stops while a
// goroutine waits for a mutex.
const tagged = true
