// Package nodes has only tests: those of groups, transactions, queues and schemas
// that need whole nodes. They run on fake time; see package nodetest.
package nodes
