// Package simnet is an in-memory network for simulations, with hosts, processes, listeners,
// connections and their failures. It uses only package time, so in a bubble of testing/synctest it
// runs on fake time.
//
// A connection consists of two pipes. A write is split into segments, each with an arrival time; a
// read returns segments that have arrived and are not blocked by a cut. The seed, the link and the
// segment's number determine the delay, not the order in which goroutines run.
//
// Failures: a killed process (its kernel lives: connections end with EOF or reset, dials are
// refused), a host without power (silent; old connections are reset once it is back), cuts in one
// or both directions (data waits and is not lost), live hosts that refuse dials, resets, slow
// links, single connections that fall silent, and each [Defect]: a firewall that rejects packets, a
// wrong MTU, packet loss and little bandwidth.
//
// The mutex of [Network] guards all state. Start reading at network.go, then conn.go.
package simnet
