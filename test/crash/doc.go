// Package crash contains tests that kill the real binary with SIGKILL, or cut its power, at random
// times while a producer and kcat send text with acks=all. Every acknowledged record and every
// acknowledged offset of a group must then exist: records once, in order, byte for byte. `go test
// -long` sends 1 GB.
package crash
