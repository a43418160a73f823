// Package rackapi shows the traffic between racks, and what would reduce it: in GET /v1/racks, and
// in the explanation of a partition. It also has the metrics and the health check of replication
// through the bucket. Start reading at racks.go; advice.go has the texts.
package rackapi
