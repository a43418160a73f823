package service

import (
	"context"
	"sync"
)

// Start calls run in a goroutine. stop ends run's context and waits until run has returned; stop
// may be called more than once. The end of ctx does not end run, so that the owner of several
// services decides in which order they stop.
func Start(ctx context.Context, run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// Group is a set of goroutines that end with the context of Run. The zero value is ready for use,
// and all methods are safe for concurrent use.
type Group struct {
	running sync.WaitGroup
	mu      struct {
		sync.Mutex
		ctx     context.Context         // nil before Run
		early   []func(context.Context) // functions passed to Go before Run began
		stopped bool
	}
}

// Go calls f in a goroutine, with the context of Run. If Run has not begun, Run starts f. Go
// returns false, and f is never called, once the group has stopped.
func (g *Group) Go(f func(context.Context)) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch ctx := g.mu.ctx; {
	case g.mu.stopped:
		return false
	case ctx == nil:
		g.mu.early = append(g.mu.early, f)
	default:
		g.running.Go(func() { f(ctx) })
	}
	return true
}

// Run starts the functions that were passed to Go. It returns when ctx has ended and all goroutines
// have returned.
func (g *Group) Run(ctx context.Context) {
	g.mu.Lock()
	for _, f := range g.mu.early {
		g.running.Go(func() { f(ctx) })
	}
	g.mu.ctx, g.mu.early = ctx, nil
	g.mu.Unlock()
	<-ctx.Done()
	g.mu.Lock()
	g.mu.stopped = true
	g.mu.Unlock()
	g.running.Wait()
}
