package replication

import (
	"errors"
	"sync"

	"chronik/internal/base/kafka"
)

// repairs are truncations and resets. They wait for the disk, so they run on at most Limits.Repairs
// goroutines instead of the reader's.
type repairs struct {
	mu struct {
		sync.Mutex
		queue   []func()
		running int
	}
}

func (s *Streams) repair(do func()) {
	r := &s.repairs
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.queue = append(r.mu.queue, do)
	if r.mu.running < s.o.Limits.Repairs && s.begin(s.runRepairs) {
		r.mu.running++
	}
}

func (s *Streams) runRepairs() {
	r := &s.repairs
	for {
		r.mu.Lock()
		if len(r.mu.queue) == 0 || s.ctx.Err() != nil {
			r.mu.running--
			r.mu.Unlock()
			return
		}
		do := r.mu.queue[0]
		r.mu.queue[0] = nil
		r.mu.queue = r.mu.queue[1:]
		r.mu.Unlock()
		do()
	}
}

// repair ends a session, changes the partition's log and follows again.
func (in *inbound) repair(id sessionID, epoch kafka.LeaderEpoch, change func(*following) error) {
	in.src.mu.Lock()
	f := in.findLocked(id, epoch)
	if f == nil {
		in.src.mu.Unlock()
		return
	}
	in.src.dropLocked(f, false)
	f.repairing = true
	in.src.mu.Unlock()
	in.s.repair(func() {
		err := in.changed(f, change)
		in.src.mu.Lock()
		defer in.src.mu.Unlock()
		f.repairing = false
		if f.gone || in.src.mu.closed {
			return
		}
		if err != nil {
			in.s.log.Warn("cannot truncate or reset a log as requested by its leader; retrying",
				"partition", f.id, "topic", f.p.Topic(), "leader", in.src.leader, "leaderEpoch", f.epoch, "error", err)
			in.src.retryLaterLocked(f)
			return
		}
		f.inbound.queueFollowLocked(f)
	})
}

// errUnchanged prevents an endless loop: following again from the same position would get the same
// answer.
var errUnchanged = errors.New("log unchanged: the leader and this replica disagree about the start of their leader epochs")

// changed runs change and checks that it had an effect.
func (in *inbound) changed(f *following, change func(*following) error) error {
	before, err := f.p.FollowPosition(f.epoch)
	if err != nil {
		return err
	}
	if err := change(f); err != nil {
		return err
	}
	after, err := f.p.FollowPosition(f.epoch)
	if err == nil && after.LogEnd == before.LogEnd && after.LastEpoch == before.LastEpoch {
		return errUnchanged
	}
	return err
}
