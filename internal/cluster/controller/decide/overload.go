package decide

import (
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// Load is not sickness. Suppose that a consumer of old records saturates the disk of broker 1. If
// broker 1 were demoted, the consumer would move to broker 2 and saturate its disk, and so on, with
// an interruption for all clients each time. Three rules prevent that:
//
//   - A broker is compared only with brokers that have as much to do (weigh).
//   - Not all load can be measured. If the symptom follows the work to another broker, the demotion
//     is undone, and no more follow (Liveness.followed).
//   - Whatever the cause, only a few brokers are demoted in a row for such symptoms (brake).

const (
	// Below lightLoad, in bytes per second, and lightCPU, per second, load explains nothing.
	lightLoad = 1 << 20
	lightCPU  = 100 * time.Millisecond

	// A symptom has followed the work if it shows within followWindow after a demotion. The
	// measurements of the demoted broker may show its old load for echoTime.
	followWindow = 30 * time.Second
	echoTime     = 8 * time.Second
	// holdTime is how long the broker with that work must then be without the symptom, before
	// demotions resume.
	holdTime = 5 * time.Minute

	// Within brakeWindow, a third of the brokers may be demoted, but at least brakeMin.
	brakeWindow = 10 * time.Minute
	brakeMin    = 2
)

// weigh decides whether a symptom that load can cause is the broker's own.
func weigh(s symptom, p *process, others []*process, healthy func(*process) bool) symptom {
	equals := lists.Filter(others, func(other *process) bool { return !p.busierThan(other, s.fault) })
	s.doubtful = true
	if most(others, healthy) {
		s.own = most(equals, healthy)
		s.overloaded = !s.own
	}
	return s
}

// excuseCatchUp takes the symptom of a disk for load if its broker is catching up. That takes all
// that the disk can give, so the disk is no slower than others if it moves a tenth more.
func excuseCatchUp(s symptom, img *metadata.Image, b *metadata.Broker, p *process, others []*process) symptom {
	if !s.own || !s.doubtful || s.fault != metadata.FaultDiskSlow && s.fault != metadata.FaultDiskHung {
		return s
	}
	keepsPace := func(other *process) bool { return other.disk.load().all*11/10 >= p.disk.load().all }
	if !b.Demoted && p.loaded(s.fault) && !most(others, keepsPace) && catchesUp(img, b.ID) {
		s.own = false
		s.overloaded = true
	}
	return s
}

// busierThan reports whether p asks clearly more of the resource with the fault. A disk is not
// busier while it has no more to do than it has proven to manage: then it has become slower.
func (p *process) busierThan(other *process, f metadata.Fault) bool {
	own, its := &p.last, &other.last
	switch f {
	case metadata.FaultCPU:
		return exceeds(own.Usage.CPUPerSecond, its.Usage.CPUPerSecond, lightCPU)
	case metadata.FaultBandwidth:
		return exceeds(own.Usage.NetworkBytesPerSecond, its.Usage.NetworkBytesPerSecond, lightLoad)
	}
	return p.disk.load().exceeds(other.disk.load()) && p.disk.exceedsProven()
}

func exceeds[N ~int64](own, other, light N) bool { return own > other+other/4+light }

// loaded reports whether the broker has enough to do for load to be a possible cause of the fault.
func (p *process) loaded(f metadata.Fault) bool {
	if f == metadata.FaultCPU || f == metadata.FaultBandwidth {
		return p.busierThan(&process{}, f)
	}
	return p.disk.load().exceeds(diskLoad{})
}

// loadText describes the load on the resource with the fault.
func (p *process) loadText(f metadata.Fault) string {
	hb := &p.last
	switch f {
	case metadata.FaultCPU:
		return fmt.Sprintf("it uses %.1f processors", hb.Usage.CPUPerSecond.Seconds())
	case metadata.FaultBandwidth:
		return fmt.Sprintf("it sends and receives %s/s", human.Size(hb.Usage.NetworkBytesPerSecond))
	}
	return fmt.Sprintf("its disk moves %s/s, and reads %s/s", human.Size(p.disk.load().all), human.Size(p.disk.load().reads))
}

// brake remembers the demotions for doubtful symptoms.
type brake struct {
	demotions []demotion // the last one of each broker

	heldUntil time.Time
	from, to  kafka.BrokerID // the symptom has followed the work between these brokers
}

type demotion struct {
	broker kafka.BrokerID
	offset metadata.Offset
	at     time.Time // when this controller first saw it
	undo   bool
}

// note records a broker's demotion. It reads the metadata, because a demoted controller steps down,
// and its successor has to know.
func (k *brake) note(now time.Time, b *metadata.Broker, cause symptom) {
	doubtful := []metadata.Fault{metadata.FaultDiskHung, metadata.FaultDiskSlow, metadata.FaultCPU, metadata.FaultBandwidth}
	if !b.Demoted || !cause.doubtful && !slices.Contains(doubtful, b.Fault) {
		return
	}
	seen := demotion{broker: b.ID, offset: b.StateOffset, at: now}
	if d := k.of(b.ID); d == nil {
		k.demotions = append(k.demotions, seen)
	} else if d.offset != seen.offset {
		*d = seen
	}
}

func (k *brake) of(id kafka.BrokerID) *demotion {
	if i := slices.IndexFunc(k.demotions, func(d demotion) bool { return d.broker == id }); i >= 0 {
		return &k.demotions[i]
	}
	return nil
}

// undoes reports whether the broker's current demotion has only moved its symptom.
func (k *brake) undoes(b *metadata.Broker) bool {
	d := k.of(b.ID)
	return d != nil && d.offset == b.StateOffset && d.undo
}

// engaged reports whether too many other brokers were demoted recently for one more.
func (k *brake) engaged(now time.Time, id kafka.BrokerID, brokers int) bool {
	recent := lists.Filter(k.demotions, func(d demotion) bool { return d.broker != id && now.Sub(d.at) < brakeWindow })
	return len(recent) >= max(brakeMin, brokers/3)
}

// followed checks whether the symptom of a broker under load has come from one that was just
// demoted and has lost it. If so, it undoes that demotion and holds further ones. unclear means
// that it is too early to tell.
func (v *Liveness) followed(now time.Time, id kafka.BrokerID) (unclear bool) {
	k := &v.brake
	for i := range k.demotions {
		d := &k.demotions[i]
		other := v.brokers[d.broker]
		switch since := now.Sub(d.at); {
		case d.broker == id || since > followWindow || other == nil || !other.heard:
		case v.brokers[id].doubtSince.Before(d.at): // the symptom is older than the move
		case !other.wellSince.IsZero():
			d.undo = true
			k.from = d.broker
			k.to = id
			k.heldUntil = now.Add(holdTime)
		case since < echoTime:
			unclear = true
		}
	}
	return unclear
}

// spares reports whether a broker keeps its partitions in spite of a doubtful symptom that has
// lasted long enough, and notes why.
func (v *Liveness) spares(now time.Time, img *metadata.Image, id kafka.BrokerID, s symptom) bool {
	p := v.brokers[id]
	k := &v.brake
	loaded := p.loaded(s.fault) || s.fault == metadata.FaultBandwidth // not all traffic is counted
	unclear := loaded && v.followed(now, id)
	switch {
	case s.own && now.Sub(p.leasedAt) >= leasePatience: // it is worse than slow: it serves nothing
		return false
	case s.overloaded && s.fault == metadata.FaultBandwidth:
		p.spare(now, true, "%s; %s, and no other link is known to carry much more", s.text, p.loadText(s.fault))
	case s.overloaded && s.usual:
		p.spare(now, true, "%s; it and most other disks have recovered from such stalls under load within %v", s.text, enduredMemory)
	case s.overloaded:
		p.spare(now, true, "%s; %s, which is more than other nodes do", s.text, p.loadText(s.fault))
	case loaded && now.Before(k.heldUntil):
		// If the work has gone back and the symptom has stayed, there were two faults after all.
		if id == k.from || id == k.to && leadsFor(img, k.to, k.from) {
			k.heldUntil = now.Add(holdTime)
		}
		p.spare(now, true, "%s; %s, and the symptom has followed the work from broker %d to %d", s.text, p.loadText(s.fault), k.from, k.to)
	case k.engaged(now, id, img.BrokerCount()):
		p.spare(now, false, "%s; too many other brokers were demoted for slowness in the last %v", s.text, brakeWindow)
	default:
		return unclear
	}
	return true
}

// leadsFor reports whether a broker leads a partition of which another is the preferred leader.
func leadsFor(img *metadata.Image, leader, preferred kafka.BrokerID) bool {
	for _, p := range img.Partitions() {
		if p.Leader == leader && p.Replicas[0] == preferred {
			return true
		}
	}
	return false
}
