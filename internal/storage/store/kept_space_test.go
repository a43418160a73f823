package store

import (
	"testing"
	"time"

	"chronik/internal/base/record"
)

// keepOnShortDisk sets records aside on a disk that is short of space. The copy leaves too little
// for producers, one of whom is refused. small is a topic with old records.
func keepOnShortDisk(d shortDisk) (small, diverged *Partition) {
	small, large := d.led(1, 60, nil), d.led(2, 1, nil)
	time.Sleep(5 * time.Hour)
	now := record.NewBuilder()
	now.Add(time.Now().UnixMilli(), nil, make([]byte, 900_000))
	for range 7 {
		_, err := large.Append(now.Build(), 0, record.FromClient)
		must(d.t, err)
	}
	waitDurable(d.t, large)
	diverged = d.led(3, 100, nil)
	diverged.Follow(1)
	d.leave(3*leastFree, time.Minute)
	_, err := diverged.Keep(0)
	must(d.t, err)
	if _, err := large.Append(now.Build(), 0, record.FromClient); err == nil {
		d.t.Fatal("the disk has room for the batch")
	}
	time.Sleep(20 * time.Second)
	d.wantStart(small, 0, 0)
	return small, diverged
}

func TestKeptCopyDeletesNothingEarly(t *testing.T) {
	onShortDisk(t, 4*time.Hour, func(d shortDisk) {
		small, diverged := keepOnShortDisk(d)
		must(t, diverged.Truncate(background, 0))
		time.Sleep(10 * time.Second)
		d.wantStart(small, 0, 0)
		d.leave(leastFree, 10*time.Second) // this shortage is real
		d.wantStart(small, 30, 60)
	})
}

// If the replica does not drop the records, the space does not come back.
func TestKeptCopyBesideItsOriginalCountsInTheEnd(t *testing.T) {
	onShortDisk(t, 4*time.Hour, func(d shortDisk) {
		small, _ := keepOnShortDisk(d)
		time.Sleep(keptLoanMax)
		d.wantStart(small, 30, 60)
	})
}
