// Package share serves share groups (KIP-932) on the leaders of partitions: it locks records for
// members, takes their acknowledgements, and has the group's coordinator store the result.
package share
