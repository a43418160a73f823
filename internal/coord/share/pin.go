package share

import (
	"context"
	"errors"

	"chronik/internal/base/kafka"
)

// openCurrent returns a share partition for a request that needs no session, such as a skip. Its
// window is loaded and current, and stays in memory until unpin is called.
func (s *Service) openCurrent(ctx context.Context, key Key) (p *partition, unpin func(), err error) {
	unpin = s.pin(key)
	p, err = s.open(key)
	if err == nil {
		err = p.awaitCurrent(ctx)
	}
	if err != nil {
		unpin()
		return nil, nil, err
	}
	return p, unpin, nil
}

// pin keeps a loaded share partition in memory, although its group may have no session. It pins the
// key, because that is possible before open. Afterwards would be too late: the load, a write or
// another request may have ended by then, and dropped the partition as unused.
func (s *Service) pin(key Key) (unpin func()) {
	s.addPins(key, 1)
	return func() {
		s.addPins(key, -1)
		if p := s.find(key); p != nil {
			s.store(p) // even a look at the window may have adopted new settings
			s.dropIfUnused(p)
		}
	}
}

func (s *Service) addPins(key Key, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.pins[key] += n
	if s.mu.pins[key] == 0 {
		delete(s.mu.pins, key)
	}
}

var errNoState = kafka.ErrCoordinatorNotAvailable.With("the leader gets no state of the group from its coordinator")

// awaitCurrent waits until the window is loaded, and is known not to be outdated by a reset.
func (p *partition) awaitCurrent(ctx context.Context) error {
	wake := make(chan struct{}, 1)
	p.watch(wake)
	defer p.unwatch(wake)
	var version uint64
	err := p.change(func(w *window) {
		w.version++
		version = w.version
	})
	if err == nil {
		p.service.store(p)
		if err = p.awaitStored(ctx, version); errors.Is(err, kafka.ErrRequestTimedOut) {
			return errNoState
		}
	}
	for err == errLoading {
		select {
		case <-wake:
			err = p.change(func(*window) {})
		case <-ctx.Done():
			return errNoState
		}
	}
	if err == errUnused { // the load has failed, or found no state
		return errNoState
	}
	return err
}
