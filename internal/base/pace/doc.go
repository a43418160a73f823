// Package pace decides how long work has to wait:
//
//   - a [Limiter] keeps bytes or requests to a rate (limiter.go);
//   - a node's [CPU] budget keeps its background jobs to a share of the processors (cpu.go);
//   - [Backoff] spaces the attempts after failures (wait.go).
//
// All times come from the caller's [clock.Clock], and nothing here is random, so simulations stay
// deterministic. The package has no goroutines and no global state.
package pace
