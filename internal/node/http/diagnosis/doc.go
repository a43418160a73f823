// Package diagnosis has the routes that say what is wrong: GET /v1/health for the cluster, and
// GET /v1/explain for one partition. It knows the nodes, their disks, replicas and transactions.
// Other features add their findings through [API.Checks] and [API.Explainers].
package diagnosis
