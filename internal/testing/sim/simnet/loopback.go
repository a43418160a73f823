package simnet

// Loopback returns a process on the host 127.0.0.1 of a new network. Its Listen and Dial replace
// those of package net in a test whose servers and clients share one machine. No other test and no
// other program can take its ports.
func Loopback() *Process { return New(Options{}).Host("127.0.0.1").Boot() }
