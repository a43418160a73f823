package share

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"chronik/internal/base/kafka"
)

func TestBackoffGrowsAndOutlastsTheLeader(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.Backoff, r.rules.BackoffMax = time.Second, 3*time.Second
		r.produce(1)
		a.fetch(1)
		for _, want := range []string{"0-0#2 after 1s", "0-0#3 after 2s", "0-0#4 after 3s"} {
			a.all(release)
			r.elect()
			r.equal(a.waits(1)(), want)
		}
	})
}

func TestDelayedRecordsDoNotFillTheWindow(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.Backoff = time.Minute
		r.produce(100, 100)
		a.fetch(100)
		a.all(release)
		r.equal(a.fetch(100), "100-199#1")
		r.set(func() { r.rules.Backoff = 0 })
		r.equal(a.fetch(100), "0-99#2")
	})
}

func TestNotBefore(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.NotBeforeHeader = "at"
		r.send(in(9*time.Second), in(5*time.Second), "@"+time.Now().Add(6*time.Second).Format(time.RFC3339), "", in(-time.Hour))
		r.equal(a.fetch(10), "3-4#1")
		a.all(accept)
		r.equal(r.status().Delayed, 3)
		r.elect()
		for _, want := range []string{"1-1#1 after 5s", "2-2#1 after 1s", "0-0#1 after 3s"} {
			r.equal(a.waits(10)(), want)
		}
	})
}

func TestInvalidTimes(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.NotBeforeHeader = "at"
		invalid := []string{"@soon", "@5000", "@-1", "@12:00", in(0) + "000", in(maxDelayWithoutLetters + time.Hour)}
		r.send(invalid...)
		r.equal(a.fetch(10), "0-5#1")
		r.equal(r.service.Stats().InvalidTimes, 6)
		r.set(func() { r.rules.DeadLetterTopic = "dlq.jobs" })
		r.send("@soon", "@0")
		r.equal(a.fetch(10), "7-7#1")
		r.equal(r.deadLetters(), "6#0:5")
	})
}

func TestTimesInSeconds(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.NotBeforeHeader = "at"
		r.rules.DeadLetterTopic = "dlq.jobs"
		time.Sleep(2 * MaxDelay) // fake time begins before 10^9 seconds
		r.send("@999999999", "@1000000000", fmt.Sprint("@", time.Now().Unix()+60), "@99999999999")
		r.equal(a.fetch(10), "1-1#1")
		a.all(accept)
		r.equal(r.deadLetters(), "0#0:5 3#0:5")
		r.equal(a.waits(10)(), "2-2#1 after 1m0s")
		a.all(accept)
		r.send(fmt.Sprintf("@%d.000000", time.Now().Unix()+60))
		r.equal(a.waits(10)(), "4-4#1 after 1m0s")
	})
}

func TestDistantTimeWaitsWithoutDeadLetters(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.NotBeforeHeader = "at"
		r.send(in(time.Hour), in(MaxDelay+time.Hour), in(maxDelayWithoutLetters))
		r.equal(a.fetch(10), "")
		r.equal(r.state().Runs[1], Run{First: 1, End: 3, NotBefore: time.Now().Add(MaxDelay + time.Hour).UnixMilli()})
		r.set(func() { r.rules.DeadLetterTopic = "dlq.jobs" })
		r.send(in(MaxDelay + time.Hour))
		r.equal(a.fetch(10), "")
		r.equal(r.deadLetters(), "3#0:5")
	})
}

func TestBacklogWithOneDelayIsOneRun(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.NotBeforeHeader = "at"
		batch := make([]string, 1000)
		for i := range 50 {
			for j := range batch {
				batch[j] = in(time.Minute + time.Duration(i)*time.Second + time.Duration(j%3)*time.Millisecond)
			}
			r.send(batch...)
		}
		r.produce(1)
		r.equal(a.fetch(1), "50000-50000#1")
		a.all(accept)
		r.equal(len(r.state().Runs), 1)
		r.reads = 0
		time.Sleep(time.Minute + time.Second/2)
		r.equal(a.fetch(5000), "0-999#1")
		r.equal(r.reads, 1)
		time.Sleep(10 * time.Second)
		r.equal(a.fetch(5000), "") // the limit of locks holds
	})
}

func TestLimitOfDelayedRuns(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.NotBeforeHeader = "at"
		batch := make([]string, 2*MaxDelayedRuns)
		for i := range batch {
			batch[i] = in(24*time.Hour - time.Duration(2*i)*time.Second)
		}
		r.send(batch...)
		r.produce(1)
		r.equal(a.fetch(1), "")
		r.equal(r.status().Full, DelayedLimit)
		r.equal(len(r.state().Runs) < MaxDelayedRuns+300, true)
		r.elect()
		time.Sleep(24 * time.Hour)
		for a.fetch(500) != "" {
			a.all(accept)
		}
		r.equal(r.state(), State{End: 2*MaxDelayedRuns + 1})
	})
}

func TestOrderPerKey(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.rules.OrderByKey, r.rules.Backoff = true, time.Second
		r.send("x", "y", "x", "", "", "y")
		r.equal(a.fetch(10), "0-1#1 3-4#1")
		r.equal(b.fetch(10), "")
		r.equal(r.status().BehindKey, 2)
		r.is(a.ack(3, 4, accept), nil)
		r.is(a.ack(0, 1, release, accept), nil)
		r.elect()
		r.equal(b.fetch(10), "5-5#1")
		r.equal(b.waits(10)(), fmt.Sprint("0-0#2 after ", time.Second-confirmedFor))
		result := a.waits(10)
		b.all(reject)
		r.equal(result(), "2-2#1 after 0s")
	})
}

func TestKeyWaitsForTheCommit(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.rules.OrderByKey = true
		r.send("x", "x")
		a.fetch(2)
		b.fetch(2)
		r.set(func() { r.storeErr = kafka.ErrNotCoordinator })
		a.acceptUnanswered(0)
		r.equal(b.fetch(2), "")
		r.set(func() { r.storeErr = nil })
		time.Sleep(time.Second)
		r.equal(b.fetch(2), "1-1#1")
	})
}

func TestSlowKeyDoesNotHoldUpOthers(t *testing.T) {
	withRig(t, func(r *rig) {
		a, b := r.client("a"), r.client("b")
		r.rules.OrderByKey = true
		r.send("slow")
		a.fetch(1)
		for i := 1; i < 300; i++ {
			r.send("fast")
			r.equal(b.fetch(1), fmt.Sprintf("%d-%d#1", i, i))
			b.all(accept)
		}
	})
}

func TestDueRunInStatus(t *testing.T) {
	withRig(t, func(r *rig) {
		r.rules.NotBeforeHeader = "at"
		var batch []string
		for i := range 1000 {
			batch = append(batch, in(time.Duration(i+1)*time.Minute))
		}
		r.send(batch...)
		r.client("a").fetch(1)
		time.Sleep(61 * time.Second)
		s := r.status()
		r.equal([]any{s.Delayed, s.Full}, "[999 ]")
	})
}

func TestBackoffsOfADueBacklogAreBounded(t *testing.T) {
	withRig(t, func(r *rig) {
		r.rules.Backoff, r.rules.MaxLocks = time.Hour, 2000
		r.produce(slices.Repeat([]int{2000}, 15)...)
		r.stored = State{End: r.end, Runs: []Run{{End: r.end}}}.AppendTo(nil)
		for a := r.client("a"); a.fetch(2000) != ""; {
			got := a.last.Acquired[0]
			r.is(a.ack(got.First, got.Last, slices.Repeat([]int8{accept, release}, 1000)...), nil)
		}
		r.equal(r.status().Delayed, MaxDelayedRuns)
	})
}

func TestStatusNamesADelayedKeyAndMissingFetches(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.NotBeforeHeader, r.rules.OrderByKey = "at", true
		r.send("x"+in(time.Minute), "k"+in(time.Hour), "k")
		r.equal(a.fetch(5), "")
		r.equal(*r.status().Blocker, Run{First: 1, End: 2, NotBefore: time.Now().Add(time.Hour).UnixMilli()})
		r.equal(r.status().Unfetched, false)
		time.Sleep(unfetchedAfter)
		r.equal(r.status().Unfetched, true)
		result := a.waits(5)
		time.Sleep(unfetchedAfter)
		r.equal(r.status().Unfetched, false)
		result()
	})
}

func TestDeliveryRemembersTheEndOfItsDelay(t *testing.T) {
	withRig(t, func(r *rig) {
		a := r.client("a")
		r.rules.NotBeforeHeader = "at"
		due := time.Now().Add(5 * time.Second).UnixMilli()
		r.send(in(5*time.Second), "")
		r.equal(a.fetch(10), "1-1#1")
		r.equal(a.waits(10)(), "0-0#1 after 5s")
		r.equal(fmt.Sprint(r.status().Ready), fmt.Sprint([]Ready{{0, due}, {1, 0}}))
	})
}

func TestSpellingsOfTimes(t *testing.T) {
	eight := time.Date(2027, 1, 31, 8, 0, 0, 0, time.UTC)
	for want, texts := range map[int64][]string{
		eight.UnixMilli(): {
			"2027-01-31T08:00:00Z", "2027-01-31 08:00:00+00:00", "2027-01-31T08:00Z", "2027-01-31T09:00:00+0100",
			"2027-01-31T08:00:00", "2027-01-31 08:00", "1801382400000.0", "1801382400", "1.8013824E12",
			"Sun, 31 Jan 2027 08:00:00 GMT", "2027-01-31T09:00+01:00[Europe/Berlin]", "2027-01-31T08:00Z[UTC]",
			"2027-01-31 09:00:00 +0100 CET m=+0.5", "2027-01-31 12:00:00 +0400 +04",
			"Sun Jan 31 2027 09:00:00 GMT+0100 (Central European Standard Time)",
			"Sun Jan 31 08:00:00 UTC 2027", "Sun Jan 31 08:00:00 2027", "Sun Jan 31 09:00:00 2027 +0100",
			"2027-01-31 09:00:00+01", "2027-01-31 08:00:00 +0000 UTC", "1/31/2027, 8:00:00\u202fAM",
			`"2027-01-31T08:00:00.000Z"`, `"1801382400"`, "20270131T080000Z", "20270131T090000.000+0100",
		},
		eight.UnixMilli() + 1:                 {"1801382400000.25", "2027-01-31 08:00:00.000250"},
		eight.Add(-8 * time.Hour).UnixMilli(): {"2027-01-31"},
		eight.AddDate(0, 0, 1).UnixMilli():    {"Mon Feb  1 08:00:00 2027", "Mon Feb 01 08:00:00 GMT 2027"},
		minMillis:                             {"0001-01-01T00:00:00Z", "1970-01-01 00:00:00"},
		0:                                     {"", " ", "0"},
		invalidTime: {
			"5000", "0.5", "-0.5", "30s", "PT5M", "00:30:00", "1 day, 0:00:00", "NaN", "Inf", "1e300",
			"01/02/2027", "2027-01-31 08:00 CET", "2029-01-31 08:00", "1801382400000000",
			"Sun Jan 31 08:00:00 CST 2027", `"`,
		},
	} {
		for _, text := range texts {
			if got := parseTime([]byte(text), eight.Add(MaxDelay)); got != want {
				t.Errorf("%q: got %d, want %d", text, got, want)
			}
		}
	}
}
