package reclaim

import (
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/space"
)

// retryInterval is the interval at which work that had to wait is tried again.
const retryInterval = 3 * space.CheckInterval

// Relief makes room on a disk that is short of space. Retention and compaction then do not wait for
// whole segments, partly deleted segments are rewritten at once, and logs are shortened
// (shorten.go, shorten_early.go).
type Relief struct {
	*node
	retention *Retention
	compactor *Compactor
	eraser    *Eraser

	freed   atomic.Int64
	cramped atomic.Bool
}

// Cramped reports whether the disk lacks more space than harmless work is about to free.
func (rl *Relief) Cramped() bool { return rl.cramped.Load() }

// Freed returns the bytes that were deleted before their retention time.
func (rl *Relief) Freed() int64 { return rl.freed.Load() }

// Run frees space while the disk is short of it, by the harmless means first.
func (rl *Relief) Run() {
	var waited time.Duration
	var pace earlyPace
	var coming int64
	var settings *config.Config // nil unless the disk is short
	seen := map[Partition]kafka.Offset{}
	awaited := map[Partition]awaitedRelief{}
	for rl.pause(space.CheckInterval); !rl.stopping() && rl.host.Failed() == nil; rl.pause(space.CheckInterval) {
		if waited += space.CheckInterval; !rl.space.Short() {
			settings = nil
			pace = earlyPace{}
			clear(seen)
			clear(awaited)
			rl.eraser.headers.Clear()
			rl.eraser.stuck.Store(0)
			rl.cramped.Store(false)
			continue
		}
		retries := waited%retryInterval == 0
		if retries || settings == nil {
			coming, _ = rl.comingRelief(awaited)
		}
		rl.cramped.Store(rl.space.Shortfall() > coming)
		if now := rl.o.Live.Load(); now != settings {
			settings = now
			pace.next = waited + time.Duration((rl.o.NodeID+2)%3)*shortenStagger
		}
		if retries {
			chans.Signal(rl.retention.wake) // repeat the retention that has found no space
			rl.releaseTiered()
		}
		due := pace.due(waited, rl.space.Full(), rl.space.Tight())
		if floor := settings.DiskFullRetentionMillis; due && floor >= 0 {
			pace.tried(waited, rl.deleteEarly(floor, waited >= askAfter, awaited))
		}
		if rl.eraser.started.Swap(false) || retries {
			seen = rl.eraser.freeHeads(seen)
		}
	}
}
