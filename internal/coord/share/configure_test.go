package share

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
)

func staleRules(r *rig, change func()) (a, b *client, resume func()) {
	r.onWrite(func([]Write) error { time.Sleep(confirmedFor / 10); return nil })
	a, b = r.client("a"), r.client("b")
	r.produce(1, 1)
	a.fetch(1)
	b.fetch(1)
	done := make(chan error)
	go func() {
		done <- a.call(&Fetch{MaxBytes: 1 << 20, MaxRecords: 9}, Acknowledgement{0, 0, []int8{accept}})
	}()
	synctest.Wait()
	r.set(change)
	return a, b, func() { <-done; time.Sleep(time.Second) }
}

func TestStaleRulesDelay(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b, resume := staleRules(r, func() { r.rules.NotBeforeHeader = "at" })
		r.send(in(time.Hour))
		r.equal(b.fetch(9), "")
		r.equal(r.status().Delayed, 1)
		resume()
		r.equal(a.last.Acquired, "[]")
	})
}

func TestStaleRulesOrder(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b, resume := staleRules(r, func() { r.rules.OrderByKey = true })
		r.send("x", "x")
		r.equal(b.fetch(9), "2-2#1")
		resume()
		r.equal(a.last.Acquired, "[]")
	})
}

func TestHeaderChangeKeepsKeys(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.rules.OrderByKey = true
		r.send("x", "x")
		a.fetch(2)
		b.fetch(2)
		r.set(func() { r.storeErr, r.rules.NotBeforeHeader = kafka.ErrNotCoordinator, "at" })
		a.acceptUnanswered(0)
		r.equal(b.fetch(2), "")
	})
}

func TestRenamedHeader(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.NotBeforeHeader = "at"
		r.send(in(24 * time.Hour))
		a.fetch(1)
		r.set(func() { r.rules.NotBeforeHeader = "other" })
		r.equal(a.fetch(1), "0-0#1")
	})
}
