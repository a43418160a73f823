package sim

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

const (
	// resumeLimit bounds each operation of a probe, with all its retries.
	resumeLimit = 10 * time.Second
	// crawlLimit replaces resumeLimit while all nodes are very slow.
	crawlLimit = time.Minute
	// An operation that takes longer than interruptionMin counts as an interruption.
	interruptionMin = 3 * time.Second
	// Latency is measured for at least latencyWindow, from latencyLimit after a disk became slow.
	latencyLimit  = 30 * time.Second
	latencyWindow = 10 * time.Second
)

// probe is a client that repeats one operation.
type probe struct {
	client *loyalClient
	mu     struct {
		sync.Mutex
		done  []timing
		since time.Time // of the operation in progress; zero for none
	}
}

type timing struct {
	began time.Time
	took  time.Duration
}

// startProbe repeats an operation, with pauses, until the faults end. An error is one that an
// application would see, and fails the run.
func (l *liveness) startProbe(c *loyalClient, pause time.Duration, operation func() error) *probe {
	p := &probe{client: c}
	l.probes = append(l.probes, p)
	l.running.Go(func() {
		for l.ctx.Err() == nil {
			if err := p.measure(operation); err != nil && l.lost.Err() == nil {
				l.fail("%s failed for good: %v", c.name, err)
				return
			}
			l.sleep(between(c.rng, pause/2, pause*3/2))
		}
	})
	return p
}

func (p *probe) measure(operation func() error) error {
	p.mu.Lock()
	p.mu.since = time.Now()
	p.mu.Unlock()
	err := operation()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.done = append(p.mu.done, timing{p.mu.since, time.Since(p.mu.since)})
	p.mu.since = time.Time{}
	return err
}

// waiting returns the age of the operation in progress.
func (p *probe) waiting() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.since.IsZero() {
		return 0
	}
	return time.Since(p.mu.since)
}

func (p *probe) timings() []timing {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.done
}

// expectation combines what the faults allow.
func (l *liveness) expectation() ailment {
	e := l.ailments[0]
	for _, a := range l.ailments[1:] {
		e.local = e.local && a.local
		e.recurs = e.recurs || a.recurs || e.slowDisk != a.slowDisk
		e.slowDisk = e.slowDisk && a.slowDisk
	}
	return e
}

func (l *liveness) limit() time.Duration {
	if l.expectation().crawls {
		return crawlLimit
	}
	return resumeLimit
}

// judged returns the probes to which the limit applies.
func (l *liveness) judged() []*probe {
	if l.expectation().timesOut {
		return l.producers
	}
	return l.probes
}

// observe watches the cluster under its faults. It returns when all operations have ended that
// began in the time of the setting, or when one is overdue by half of its limit: the trace then
// shows whether it was late or stuck.
func (l *liveness) observe(before *metadata.Image) {
	end := l.struck.Add(l.lasts)
	if l.expectation().slowDisk {
		end = l.struck.Add(max(l.lasts, latencyLimit+latencyWindow))
	}
	for alarm := ""; ; time.Sleep(100 * time.Millisecond) {
		if alarm == "" {
			if alarm = l.falseAlarm(before); alarm != "" {
				l.fail("false alarm after %v: %s", time.Since(l.struck), alarm)
			}
		}
		var oldest time.Duration
		for _, p := range l.judged() {
			oldest = max(oldest, p.waiting())
		}
		if oldest < time.Since(end) || oldest > l.limit()*3/2 {
			return
		}
	}
}

// falseAlarm describes a measure against a node that does not deserve it; "" if there is none. With
// a faulty link, either end may be taken for the sick one.
func (l *liveness) falseAlarm(before *metadata.Image) string {
	e := l.expectation()
	for _, n := range l.nodes {
		if inc := n.running(); inc == nil || inc.number > 1 {
			return fmt.Sprintf("the process of n%d has ended", n.id)
		}
	}
	now := l.newest()
	for b := range now.Brokers() {
		innocent := e.harmless || e.local && b.ID != kafka.BrokerID(l.victim.id)
		if innocent && b.StateOffset > before.Offset() {
			return fmt.Sprintf("n%d was demoted or fenced: %s", b.ID, b.Reason)
		}
	}
	if !e.harmless {
		return ""
	}
	for t, p := range now.Partitions() {
		if old := before.Partition(t.TopicPartition(p.Index)); old != nil && (p.Leader != old.Leader || len(p.ISR) < len(old.ISR)) {
			return fmt.Sprintf("%s-%d has leader %d and ISR %v: %s", t.Name, p.Index, p.Leader, p.ISR, p.History[len(p.History)-1].Reason)
		}
	}
	return ""
}

// checkProbes gives the verdict on liveness, while the faults still last.
func (l *liveness) checkProbes() {
	for _, p := range l.judged() {
		l.checkResumed(p)
	}
	if l.expectation().slowDisk && len(l.failures()) == 0 {
		for _, p := range l.producers {
			normal := p.median(time.Time{}, l.struck)
			if now := p.median(l.struck.Add(latencyLimit), time.Now()); now > 2*normal {
				l.fail("latency: %s has a median of %v after %v with a slow disk; normal is %v", p.client.name, now, latencyLimit, normal)
			}
		}
	}
	l.noteState()
}

func (l *liveness) checkResumed(p *probe) {
	c := p.client
	if waiting := p.waiting(); waiting > l.limit() {
		l.fail("liveness: %s still waits after %.1f s; last request: %s; last error: %s", c.name, waiting.Seconds(), *c.doing.Load(), *c.lastError.Load())
		return
	}
	var interrupted time.Duration
	for _, t := range p.timings() {
		if t.took > l.limit() {
			l.fail("liveness: %s took %.1f s from %.3f on", c.name, t.took.Seconds(), t.began.Sub(l.trace.began).Seconds())
			return
		}
		if t.took > interruptionMin {
			interrupted += t.took
		}
	}
	// A cluster that lets one operation through every nine seconds has not resumed.
	e := l.expectation()
	lasted := time.Since(l.struck)
	if !e.recurs && !e.slowDisk && !e.harmless && interrupted > resumeLimit+lasted/4 {
		l.fail("liveness: %s was interrupted for %.1f of %.1f s", c.name, interrupted.Seconds(), lasted.Seconds())
	}
}

// median returns a producer's median latency. A slow record also counts for those that it held up.
func (p *probe) median(from, to time.Time) time.Duration {
	var all []time.Duration
	for _, t := range p.timings() {
		if t.began.Before(to) && t.began.Add(t.took).After(from) {
			all = append(all, slices.Repeat([]time.Duration{t.took}, 1+int(t.took/producePause))...)
		}
	}
	slices.Sort(all)
	return all[len(all)/2]
}

// longest describes the longest operation of the run.
func (l *liveness) longest() (text string) {
	var longest time.Duration
	for _, p := range l.probes {
		for _, t := range p.timings() {
			if t.took > longest {
				longest = t.took
				text = fmt.Sprintf("longest wait %.1f s (%s)", longest.Seconds(), p.client.name)
			}
		}
	}
	return text
}

// noteState writes the brokers, and what has happened to the partitions, into the trace.
func (l *liveness) noteState() {
	image := l.newest()
	if image == nil {
		return
	}
	for b := range image.Brokers() {
		l.trace.note("state: n%d fenced=%v demoted=%v: %s", b.ID, b.Fenced, b.Demoted, b.Reason)
	}
	for t, p := range image.Partitions() {
		for _, c := range p.History {
			l.trace.note("state: %s-%d %v at %.3f: leader %d, ISR %v: %s", t.Name, p.Index, p.Replicas, c.Time.Sub(l.trace.began).Seconds(), c.Leader, c.ISR, c.Reason)
		}
	}
}
