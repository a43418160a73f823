package telemetry

import (
	"strings"
	"time"
)

// evictionTries is how many instances a node at its limit examines to find one to evict.
const evictionTries = 64

type instanceKey struct {
	principal string
	id        InstanceID
}

type instance struct {
	subscription int32
	last         time.Time // time of the last request that was not too early
	asked        bool      // the last request was Subscribe, so the next push may be early: clients add jitter
	mustAsk      bool      // the client was told by an error to request its subscription again
	closed       bool
	expires      time.Time
	report       Report // zero before the first push
	weight       int    // how many series the report counts as against the limits; see weightBytes
}

// usage is one principal's share of the node's limits.
type usage struct{ instances, series int }

// roomOf returns how much more of a limit a principal may use. A principal gets at most three
// quarters of what the others leave free. With a limit of 1,000, the first can take 750, and a
// newcomer still finds room for 188. The first one's share then shrinks at its next pushes.
func roomOf(own, total, limit int) int {
	left := limit - (total - own)
	return left - left/4 - own
}

func (r *Receiver) countLocked(principal string, change usage) {
	r.mu.stats.Series += change.series
	u := r.mu.users[principal]
	if u.instances+change.instances == 0 {
		delete(r.mu.users, principal)
		return
	}
	r.mu.users[principal] = usage{u.instances + change.instances, u.series + change.series}
}

// Report has the latest metrics of an instance. Its slices must not be changed.
type Report struct {
	Client
	Instance InstanceID
	Pushed   time.Time
	Interval time.Duration
	Closed   bool
	Resource Labels   // what the client says about itself, such as group_id
	Series   []Series // sorted by name and labels
	Dropped  int64    // number of values dropped from the last push
}

// Labels returns the names and values of the labels that identify the instance, followed by more.
func (r *Report) Labels(more Labels) []string {
	return append([]string{"client_id", r.ID, "client_instance_id", r.Instance.String(), "principal", r.Principal}, more.Pairs()...)
}

// InfoLabels returns the names and values of the labels of the series [InfoName], which describes
// the client.
func (r *Report) InfoLabels() []string {
	return append(r.Labels(r.Resource),
		"client_software_name", r.SoftwareName, "client_software_version", r.SoftwareVersion, "client_source_address", r.Host)
}

// Reports returns the instances that have pushed and not expired, in no particular order.
func (r *Receiver) Reports() (all []Report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sweepLocked(r.opts.Clock.Now())
	for _, in := range r.mu.instances {
		if report := in.report; !report.Pushed.IsZero() {
			report.Closed = in.closed
			all = append(all, report)
		}
	}
	return all
}

// instanceLocked finds or adds an instance. It returns nil if no subscription asks for the
// instance's metrics, or if there is no room.
func (r *Receiver) instanceLocked(c Client, t Terms, now time.Time) *instance {
	r.sweepLocked(now)
	key := instanceKey{c.Principal, t.Instance}
	if len(t.Prefixes) == 0 {
		r.removeLocked(key)
		return nil
	}
	in := r.mu.instances[key]
	if in == nil {
		if roomOf(r.mu.users[c.Principal].instances, len(r.mu.instances), r.instancesMax) <= 0 && !r.evictLocked(c.Principal) {
			return nil
		}
		in = &instance{}
		r.mu.instances[key] = in
		r.countLocked(c.Principal, usage{instances: 1})
	}
	if in.subscription != t.ID {
		in.subscription, in.last = t.ID, time.Time{}
	}
	if !in.closed {
		in.expires = now.Add(max(lingerMin, 3*t.Interval))
	}
	return in
}

// evictLocked removes an instance that has closed or never pushed, so that short-lived clients
// neither displace the others nor keep them out. It evicts another principal's instance only if the
// node is full.
func (r *Receiver) evictLocked(principal string) bool {
	tries, full := 0, len(r.mu.instances) >= r.instancesMax
	for key, in := range r.mu.instances {
		if (full || key.principal == principal) && (in.closed || in.report.Pushed.IsZero()) {
			r.removeLocked(key)
			return true
		}
		if tries++; tries == evictionTries {
			break
		}
	}
	return false
}

func (r *Receiver) removeLocked(key instanceKey) {
	if in := r.mu.instances[key]; in != nil {
		r.countLocked(key.principal, usage{instances: -1, series: -in.weight})
		delete(r.mu.instances, key)
	}
}

// sweepLocked removes what has expired, at most once a second.
func (r *Receiver) sweepLocked(now time.Time) {
	if now.Sub(r.mu.swept) < time.Second {
		return
	}
	r.mu.swept = now
	for key, in := range r.mu.instances {
		switch {
		case now.After(in.expires):
			r.removeLocked(key)
		case now.Sub(in.report.Pushed) > max(lingerMin, 3*in.report.Interval): // the client is still there, but its pushes are being refused
			r.countLocked(key.principal, usage{series: -in.weight})
			in.report, in.weight = Report{}, 0
		}
	}
}

func (r *Receiver) storeLocked(in *instance, c Client, d *decoder) {
	c.ID, c.SoftwareName, c.SoftwareVersion = clip(c.ID), clip(c.SoftwareName), clip(c.SoftwareVersion)
	stats := &r.mu.stats
	r.countLocked(c.Principal, usage{series: -in.weight})
	left := roomOf(r.mu.users[c.Principal].series, stats.Series, r.seriesMax)
	room := budget{left: min(instanceSeriesMax, left), sharedBytes: len(c.ID) + len(c.Principal)}
	report := Report{Client: c, Instance: d.terms.Instance, Pushed: r.opts.Clock.Now(), Interval: d.terms.Interval}
	if room.take(Series{Name: InfoName, Labels: d.resource}) {
		report.Resource = d.resource
	}
	report.Series = d.merge(in.report.Series, &room)
	for why, n := range d.dropped {
		stats.Dropped[why] += n
		report.Dropped += n
	}
	in.report, in.weight = report, room.used
	r.countLocked(c.Principal, usage{series: in.weight})
	stats.Pushes++
}

// clip returns a short, valid UTF-8 copy of s. It is not for identifiers, which it could make
// equal.
func clip(s string) string { return strings.Clone(validText(s[:min(len(s), nameMaxBytes)])) }
