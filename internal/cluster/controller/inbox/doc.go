// Package inbox queues functions for the one goroutine that owns some state: the controller's loop,
// or a node that forms a cluster. Unlike a send on a channel, a post never blocks, so timers, the
// WAL and the readers of connections may post while the owner waits for them. The callers bound the
// queue by the number of operations that they keep under way.
package inbox
