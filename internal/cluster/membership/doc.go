// Package membership is the broker's side of its membership in the cluster: [Agent] registers the
// process, sends heartbeats, tracks the lease and carries out the controlled shutdown. The
// controller's side is heartbeats.go of package controller and Liveness of package decide.
//
// State: the agent's, guarded by mu, which is not held during calls to other packages. Time comes
// only from Options.Clock.
//
// Invariants:
//
//   - The lease counts from when a heartbeat was sent, not from its response, and only once this
//     node has applied the metadata that the response is based on. A late response never shortens
//     the lease.
//   - A process registers as one incarnation. If another process has taken over its broker ID, the
//     process stops and never registers again.
//   - The lease bounds stale reads and acks=1 only. Safety depends on epochs.
//   - Heartbeats and [Agent.Stale] never wait for the disk, because they report its faults.
//
// Start reading at agent.go.
package membership
