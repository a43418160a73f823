// Package groupapi has the routes, metrics and health checks for groups, queues (share groups) and
// transactions. Their state is at their coordinators, so most requests are forwarded; see
// coordinators.go. Package lag computes how far a group is behind.
package groupapi
