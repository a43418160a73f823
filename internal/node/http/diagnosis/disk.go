package diagnosis

import (
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/observe/health"
	"chronik/internal/storage/store"
)

const (
	// A disk counts as low on space if less than 1/diskLowShare of it is free.
	diskLowShare = 20
	// diskWait is less than the time for which other nodes wait for a report.
	diskWait = 1500 * time.Millisecond
)

var errDiskSilent = errors.New("the disk does not respond")

// fromDisk returns the result of read, unless the disk hangs. A call of the disk cannot be
// cancelled, so it is left behind. Few of them pile up, because each soon shows in the vitals.
func fromDisk[T any](vitals health.Vitals, read func() (T, error)) (T, error) {
	var value, none T
	if vitals.Hung() {
		return none, errDiskSilent
	}
	done := make(chan error, 1)
	go func() {
		var err error
		value, err = contain.Get(read)
		done <- err
	}()
	select {
	case err := <-done:
		return value, err
	case <-time.After(diskWait):
		return none, errDiskSilent
	}
}

type volume struct{ total, free int64 }

func (a *API) dataVolume() (v volume, err error) {
	v.total, v.free, err = a.Store.Volume()
	return v, err
}

func (a *API) checkDisk(b *health.Builder, vitals health.Vitals) (total, free int64) {
	v, err := fromDisk(vitals, a.dataVolume)
	why := fmt.Sprintf("%s of %s are free", human.Size(float64(v.free)), human.Size(float64(v.total)))
	if err != nil {
		why = "its free space is unknown: " + err.Error()
	}
	stats := a.Store.Stats()
	switch {
	case stats.DiskFull:
		why += "; appends are refused below disk.free.min.bytes, which is " + human.Size(a.Store.Space().Least())
		if a.Kafka.Config.Load().DiskFullRetentionMillis >= 0 {
			why += "; disk.full.retention.ms deletes only in the topics that need this disk, " +
				"and only if their old records free enough"
		}
		b.Add(health.Finding{Kind: &health.DiskFull, Why: why})
	case errors.Is(err, errDiskSilent) && vitals.Starved():
		b.Add(health.Finding{Kind: &health.CPUShort, Why: fmt.Sprintf("it waits %v for a processor", vitals.Usage.CPUDelay.Round(time.Millisecond))})
	case errors.Is(err, errDiskSilent) && vitals.Hung(): // the vitals report it
	case errors.Is(err, errDiskSilent):
		b.Add(health.Finding{Kind: &health.DiskSlow, Why: why})
	case v.free < v.total/diskLowShare:
		b.Add(health.Finding{Kind: &health.DiskLow, Why: why})
	}
	data, wal := a.Forecasts()
	health.CheckForecasts(b, data, wal)
	if a.Store.WALDir() != "" && !errors.Is(err, errDiskSilent) { // a second wait would delay the report
		a.checkWALDisk(b)
	}
	if !errors.Is(err, errDiskSilent) {
		a.checkKept(b)
	}
	if err := a.Store.Unerased(); err != nil {
		b.Add(health.Finding{Kind: &health.Unerased, Why: err.Error()})
	}
	if n := stats.Cleaner.Uncleanable; n > 0 {
		b.Add(health.Finding{Kind: &health.Uncleanable, Why: fmt.Sprintf("partitions that are damaged, or whose last compaction failed: %d", n)})
	}
	if n := stats.Cleaner.Cramped; n > 0 {
		b.Add(health.Finding{Kind: &health.Cramped, Why: fmt.Sprintf("partitions whose deleted or replaced records stay, "+
			"because the rest of their segment does not fit on the disk: %d", n)})
	}
	return v.total, v.free
}

// checkKept reports the records that replicas had to drop, also of topics that are gone.
func (a *API) checkKept(b *health.Builder) {
	all, err := fromDisk(a.Vitals(), a.Store.Kept)
	if err != nil && a.Vitals().Failure.Fault == metadata.NoFault { // otherwise the vitals name the cause
		b.Add(health.Finding{Kind: &health.DiskSlow, Why: "the records that it keeps aside are unknown: " + err.Error()})
	}
	add := func(kind *health.Kind, k store.Kept, rest string) {
		f := health.Finding{Kind: kind, Topic: k.Partition.Topic.String(), Partition: k.Partition.Partition, Since: k.Since}
		f.Why = fmt.Sprintf("offsets %d to %d may have been acknowledged, %s", k.First, k.End-1, rest)
		if topic := a.Metadata.Image().TopicByID(k.Partition.Topic); topic != nil {
			f.Topic = topic.Name
		}
		b.Add(f)
	}
	for _, k := range all {
		add(&health.RecordsKept, k, "and are kept in "+k.Path)
	}
	for _, f := range a.Store.KeepFailures() {
		add(&health.KeepFails, f.Kept, "but the copy has failed: "+f.Cause.Error())
	}
	img := a.Metadata.Image()
	for _, id := range a.Replicas.Unsaved(kafka.TopicID{}) {
		if p := img.Partition(id); p != nil && p.Leader == kafka.NoLeader {
			b.Add(health.Finding{Kind: &health.KeepWaits, Topic: img.TopicByID(id.Topic).Name, Partition: id.Partition})
		}
	}
}

func (a *API) checkWALDisk(b *health.Builder) {
	v, err := fromDisk(a.Vitals(), a.Store.WALVolume)
	why := fmt.Sprintf("%d of %d MiB are free in %s", v.Free>>20, v.Total>>20, a.Store.WALDir())
	if err != nil {
		why = "the free space of its WAL disk is unknown: " + err.Error()
	}
	switch {
	case a.Store.WALDiskFull():
		b.Add(health.Finding{Kind: &health.WALDiskFull, Why: why + "; appends are refused"})
	case err != nil:
		b.Add(health.Finding{Kind: &health.DiskSlow, Why: why})
	case v.Low:
		b.Add(health.Finding{Kind: &health.WALDiskLow, Why: why})
	}
}
