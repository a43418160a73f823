package broker

import (
	"context"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
)

// A node that is short of space tells all others each second, because three of their decisions
// depend on it. A leader uploads a tiered partition early if any replica is short. Early deletion
// asks which replicas can still take records. And records of deletions stay out of the metadata
// while any node lives on its reserve. A node that is only low on space says so too, which ends the
// waits of retention. Package space explains the states of a disk.
const (
	shortInterval = time.Second
	shortLasts    = 3 * shortInterval
)

// The bits in the second byte of peer.ShortDisk.
const (
	noticeFull = 1 << iota
	noticeExhausted
	noticeOnlyLow // the disk is not short of space; needs compat.LowDisks
)

// shortage is the latest notice from a node that is short of space.
type shortage struct {
	at   time.Time
	disk replica.Disk
}

func encodeShortage(d replica.Disk) []byte {
	body := []byte{0, 0}
	if d.Cramped {
		body[0] = 1
	}
	if d.Full {
		body[1] |= noticeFull
	}
	if d.Exhausted {
		body[1] |= noticeExhausted
	}
	return body
}

func decodeShortage(body []byte, at time.Time) shortage {
	s := shortage{at: at}
	if len(body) > 1 {
		s.disk.Cramped = body[0] == 1
		s.disk.Full = body[1]&noticeFull != 0
		s.disk.Exhausted = body[1]&noticeExhausted != 0
	}
	return s
}

// shareShortage runs on every node, also without peers.
func (b *Broker) shareShortage(ctx context.Context) {
	note := func(id kafka.BrokerID, body []byte) {
		now := b.deps.Clock.Now()
		b.lowDisks.Store(id, now)
		if len(body) < 2 || body[1]&noticeOnlyLow == 0 {
			b.shortages.Store(id, decodeShortage(body, now))
		}
	}
	if b.peers != nil {
		b.peers.OnNotify(peer.ShortDisk, func(from peer.Identity, body []byte) { note(from.Broker, body) })
		b.peers.OnNotify(peer.Uploading, b.noteUploads)
	}
	for clock.Sleep(ctx, b.deps.Clock, shortInterval) {
		own, img := b.diskOf(b.id), b.controller.Image()
		var body []byte
		switch disk := b.store.Space(); {
		case disk.Lacks() || own.Exhausted:
			body = encodeShortage(own)
		case disk.Low() && img.Has(compat.LowDisks):
			body = []byte{0, noticeOnlyLow}
		default:
			continue
		}
		note(b.id, body)
		for other := range img.Brokers() {
			if other.ID != b.id && b.peers != nil {
				b.peers.Notify(other.ID, peer.ShortDisk, body) // if it is dropped, the next one follows
			}
		}
	}
}

// shortageOf returns what a broker has last said of its disk, and whether it is short of space.
func (b *Broker) shortageOf(id kafka.BrokerID) (_ replica.Disk, short bool) {
	last, _ := b.shortages.Load(id)
	if s, ok := last.(shortage); ok && b.deps.Clock.Now().Sub(s.at).Abs() < shortLasts {
		return s.disk, true
	}
	return replica.Disk{}, false
}

func (b *Broker) short(id kafka.BrokerID) bool {
	_, short := b.shortageOf(id)
	return short
}

// low reports whether a broker has just said that its disk is low on space, or worse.
func (b *Broker) low(id kafka.BrokerID) bool {
	at, ok := b.lowDisks.Load(id)
	return ok && b.deps.Clock.Now().Sub(at.(time.Time)).Abs() < shortLasts
}

// diskOf is replica.Options.Disks.
func (b *Broker) diskOf(id kafka.BrokerID) replica.Disk {
	if id != b.id {
		disk, _ := b.shortageOf(id)
		return disk
	}
	cramped := b.store.Cramped()
	return replica.Disk{Cramped: cramped, Full: cramped && b.store.DiskFull(), Exhausted: b.store.Space().Exhausted()}
}
