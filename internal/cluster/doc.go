// Package cluster joins the nodes into one cluster. In a failover, the controller fences the silent
// broker and elects leaders, the metadata carry that to all nodes, and each replica takes its role.
//
//   - metadata, controller: the replicated state of the cluster, and the decisions that change it
//   - peer, membership: connections between nodes; a broker's registration, heartbeats and lease
//   - replica, replication: partitions as leaders and followers; the streams between them
//   - dedup: the IDs by which a leader recognizes repeated records
//   - rebalance, bounds: plans that move replicas; the offsets of partitions on other nodes
//   - skew: the comparison of the nodes' clocks
//   - erasure: erasing chosen records from the replicas, and completing the receipts
package cluster
