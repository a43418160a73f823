// Package sim runs whole clusters in one process on fake time. Nodes are created by package
// broker's constructor; only file system, network, clock and randomness are replaced. A seed
// determines the plan: workload, faults and delays.
//
// A run starts with a safety phase: a nemesis injects the faults listed in
// docs/internals/simulation.md while clients produce, consume and administer. Then all faults end,
// the cluster must converge within a bound, all nodes lose power once more, and the checkers
// compare the clients' histories with the data.
//
// A run needs a bubble of testing/synctest and its own process with GOMAXPROCS=1. Two runs of a
// seed follow the same plan and usually agree in every byte. Start reading at run.go, then
// cluster.go.
package sim
