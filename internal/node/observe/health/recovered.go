package health

import "chronik/internal/node/http/api"

// SplitCluster is the problem of a recovered cluster beside which another one runs.
var SplitCluster = Kind{
	name: "split_cluster", severity: api.HealthCritical, summary: "Node {node} has found another cluster with this cluster's ID",
	next: "Clients may write to either, and the two cannot be merged. Stop the one that you give up, and start its nodes on empty data directories.",
}
