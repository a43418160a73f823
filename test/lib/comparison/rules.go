package comparison

import (
	"fmt"
	"math"

	"chronik/internal/cli/bench/steady"
)

// Result is a run, with the methods that judge it.
type Result steady.Result

// maxCompiling is the share of a product's CPU time that its JIT compilers may take in a run.
const maxCompiling = 0.1

// maxSteal is the share of the machine's CPU time that the hypervisor may withhold. It is above the
// limit for other programs, because the nodes' own wake-ups and syncs cause about 5% on an idle
// host.
const maxSteal = 0.15

// diskLoad returns the share of the limited disk that the busiest node has needed.
func (r *Result) diskLoad() (load float64) {
	for _, n := range r.Nodes {
		load = max(load, float64(n.Bytes)/steady.LimitedBytesPerSecond, float64(n.Writes)/steady.LimitedWritesPerSecond)
	}
	// A disk for the WAL has the same limits. As replicas, the nodes share its writes equally.
	wal := max(float64(r.WALDevice.Bytes)/steady.LimitedBytesPerSecond,
		float64(r.WALDevice.Writes)/steady.LimitedWritesPerSecond)
	load = max(load, wal/float64(max(len(r.Nodes), 1)))
	return load / r.Elapsed.Seconds()
}

// sustained reports whether the brokers have kept up. On the limited disk, their writes must also
// fit, even if the kernel enforces the limits: the page cache can absorb the excess of a minute.
func (r *Result) sustained(limited bool) bool {
	return r.KeptUp() && (!limited || r.diskLoad() <= 1)
}

// capacity estimates the highest rate from a run that was not sustained.
func (r *Result) capacity(limited bool) float64 {
	rate := float64(r.Rate)
	if !r.KeptUp() {
		rate = r.Achieved
	}
	if limited {
		rate /= max(1, r.diskLoad())
	}
	return rate
}

func (r *Result) compilingShare() float64 {
	sum := r.Total()
	return float64(sum.Compiling) / float64(max(sum.CPU+sum.Compiling, 1))
}

// flaw returns why a run must not be published, or "". maxForeign is the share of the machine's CPU
// time that other programs may take.
func (r *Result) flaw(maxForeign float64) string {
	switch {
	case r.compilingShare() > maxCompiling:
		return fmt.Sprintf("its compilers took %.0f%% of its CPU time", 100*r.compilingShare())
	case r.Share(r.Foreign) > maxForeign || r.Share(r.Steal) > max(maxSteal, maxForeign):
		return fmt.Sprintf("other programs took %.1f%% of the machine's CPU time, and steal %.1f%%",
			100*r.Share(r.Foreign), 100*r.Share(r.Steal))
	case !r.AloneOnDisk():
		return fmt.Sprintf("other programs wrote %.1f MB", float64(r.ForeignBytes)/1e6)
	}
	return ""
}

// The figures of a run. Those of the disk are the mean of the nodes.

func (r *Result) medianMillis() float64 { return r.P50.Seconds() * 1e3 }

func (r *Result) p99Millis() float64 { return r.P99.Seconds() * 1e3 }

func (r *Result) cpuMicros() float64 { return r.Total().CPU.Seconds() * 1e6 / float64(r.Records) }

func (r *Result) perSecond() float64 { return float64(r.Rate) }

func (r *Result) bytesPerStoredByte() float64 {
	return float64(r.Total().Bytes) / float64(r.StoredBytes) / float64(len(r.Nodes))
}

func (r *Result) walBytesPerStoredByte() float64 {
	return float64(r.WALDevice.Bytes) / float64(r.StoredBytes) / float64(len(r.Nodes))
}

// idlePercent is NaN if the idle share is unknown.
func (r *Result) idlePercent() float64 {
	if r.IdleShare == nil {
		return math.NaN()
	}
	return 100 * *r.IdleShare
}

func (r *Result) writesPerStoredMB() float64 {
	return float64(r.Total().Writes) * 1e6 / float64(r.StoredBytes) / float64(len(r.Nodes))
}
