// Package lists has the few functions on slices that package slices lacks. None changes its input,
// and each returns nil for an empty result. Take care where nil has a meaning of its own: it is
// null in JSON, and "all" in some Kafka requests.
package lists
