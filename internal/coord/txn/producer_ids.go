package txn

import (
	"context"
	"sync"

	"chronik/internal/base/kafka"
)

// ProducerIDs allocates producer IDs from blocks that are reserved in the metadata.
type ProducerIDs struct {
	// Allocate reserves a block.
	Allocate func(context.Context) (first kafka.ProducerID, count int64, err error)

	mu struct {
		sync.Mutex
		next, end kafka.ProducerID
		filling   chan struct{} // closed when Allocate returns; nil if it is not running
	}
}

// Take returns a new producer ID; false if no block is reserved. See Reserve.
func (p *ProducerIDs) Take() (kafka.ProducerID, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.next >= p.mu.end {
		return kafka.NoProducerID, false
	}
	p.mu.next++
	return p.mu.next - 1, true
}

// Next is Take, but waits for a block. If no block can be reserved, Next returns
// COORDINATOR_LOAD_IN_PROGRESS, on which clients retry.
func (p *ProducerIDs) Next(ctx context.Context) (kafka.ProducerID, error) {
	for {
		if id, ok := p.Take(); ok {
			return id, nil
		}
		if err := p.Reserve(ctx); err != nil {
			return kafka.NoProducerID, err
		}
	}
}

// Reserve returns once Take has an ID.
func (p *ProducerIDs) Reserve(ctx context.Context) error {
	for {
		p.mu.Lock()
		if p.mu.next < p.mu.end {
			p.mu.Unlock()
			return nil
		}
		if wait := p.mu.filling; wait != nil {
			p.mu.Unlock()
			select {
			case <-wait:
				continue
			case <-ctx.Done():
				return kafka.ErrCoordinatorLoadInProgress
			}
		}
		p.mu.filling = make(chan struct{})
		p.mu.Unlock()
		if err := p.fill(ctx); err != nil {
			return kafka.ErrCoordinatorLoadInProgress.With("reserve producer IDs: %v", err)
		}
	}
}

// Refill reserves a block if no ID is left and no reservation is in progress.
func (p *ProducerIDs) Refill(ctx context.Context) {
	p.mu.Lock()
	needed := p.mu.next >= p.mu.end && p.mu.filling == nil
	if needed {
		p.mu.filling = make(chan struct{})
	}
	p.mu.Unlock()
	if needed {
		_ = p.fill(ctx) // the next caller that needs an ID tries again
	}
}

func (p *ProducerIDs) fill(ctx context.Context) error {
	first, count, err := p.Allocate(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.mu.next, p.mu.end = first, first+kafka.ProducerID(count)
	}
	close(p.mu.filling)
	p.mu.filling = nil
	return err
}
