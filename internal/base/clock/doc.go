// Package clock provides the node's time. Everything that depends on time (retention, sessions,
// leases, append time) takes a [Clock], so that a simulation can stop it, make it jump, and give
// each node its own.
package clock
