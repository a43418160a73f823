package comparison

import (
	"fmt"
	"math"

	"chronik/internal/cli/bench/steady"
)

// The load at which the bytes per stored byte have their own target: about 20 MB/s.
const (
	targetRate       = 20_000
	targetPartitions = 16
)

// target is a bound for a figure of some rows.
type target struct {
	name    string
	bound   float64
	atLeast bool
	// figure returns the value of a row, or false if the target does not apply to the row.
	figure func(Row) (float64, bool)
}

var targets = []target{
	{"bytes per stored byte at 20,000/s over 16 partitions", 1.5, false, func(r Row) (float64, bool) {
		return r.own((*Result).bytesPerStoredByte, r.Rate == targetRate && r.Partitions == targetPartitions)
	}},
	{"bytes per stored byte at the sustained rate over 100 or more partitions", 1.2, false, func(r Row) (float64, bool) {
		return r.own((*Result).bytesPerStoredByte, r.Rate == 0 && r.Partitions >= 100)
	}},
	{"ratio of the sustained rate, three nodes", 1, true, func(r Row) (float64, bool) {
		applies := r.Rate == 0 && r.Nodes == 3 && len(r.Sides) == 2 && r.Sides[1].Sustained
		if applies && !r.Sides[0].Sustained {
			return 0, true
		}
		// If the space on the disk has ended the other product's search, its limit is unknown.
		return r.ratio((*Result).perSecond, applies && (r.Sides[1].Failed > 0 || r.Sides[0].Failed > 0))
	}},
	{"ratio of the median delay at fixed rates, three nodes", 1. / 3, false, func(r Row) (float64, bool) {
		return r.ratio((*Result).medianMillis, r.Rate > 0 && r.Nodes == 3)
	}},
	{"ratio of the median delay at fixed rates, one node", 1, false, func(r Row) (float64, bool) {
		return r.ratio((*Result).medianMillis, r.Rate > 0 && r.Nodes == 1)
	}},
	{"ratio of CPU time at fixed rates", 0.5, false, func(r Row) (float64, bool) {
		return r.ratio((*Result).cpuMicros, r.Rate > 0)
	}},
	{"files per partition that checkpoints write beside the segments", 0, false, filesBesideSegments},
}

// own returns a figure of chronik, if it has sustained the row's rate.
func (r Row) own(figure func(*Result) float64, applies bool) (float64, bool) {
	if !applies || !r.Sides[0].Sustained {
		return 0, false
	}
	return figure(r.Sides[0].Run), true
}

// ratio returns chronik's figure over the other product's, if both have sustained their rates.
func (r Row) ratio(figure func(*Result) float64, applies bool) (float64, bool) {
	own, ok := r.own(figure, applies && len(r.Sides) == 2 && r.Sides[1].Sustained)
	if !ok || figure(r.Sides[1].Run) <= 0 {
		return 0, false
	}
	return own / figure(r.Sides[1].Run), true
}

// filesBesideSegments applies to runs with a checkpoint. It leaves out those in which a segment has
// ended, and those of a search, whose topic may be new: both write files for other reasons.
func filesBesideSegments(r Row) (perPartition float64, applies bool) {
	if r.Rate == 0 {
		return 0, false
	}
	for _, n := range r.Sides[0].Run.Nodes {
		if n.Files[steady.CheckpointName] > 0 && n.Files[steady.SegmentSuffix] <= r.Partitions {
			perPartition, applies = max(perPartition, float64(n.Beside)/float64(r.Partitions)), true
		}
	}
	return perPartition, applies
}

// Verdict says whether the published rows meet a target.
type Verdict struct {
	Target   string   `json:"target"`
	Bound    string   `json:"bound"`
	Rows     int      `json:"rows"`     // published rows to which the target applies
	Withheld int      `json:"withheld"` // further such rows, which are not published
	Worst    float64  `json:"worst"`
	Missed   []string `json:"missed"` // names of rows, with their figures
}

func judge(rows []Row) (verdicts []Verdict) {
	for _, t := range targets {
		v, worse := Verdict{Target: t.name, Bound: fmt.Sprintf("at most %.2g", t.bound)}, math.Max
		if t.atLeast {
			v.Bound, worse = fmt.Sprintf("at least %.2g", t.bound), math.Min
		}
		for _, r := range rows {
			figure, applies := t.figure(r)
			if !applies {
				continue
			}
			if r.flaw() != "" {
				v.Withheld++
				continue
			}
			if v.Rows++; v.Rows == 1 {
				v.Worst = figure
			}
			if v.Worst = worse(v.Worst, figure); worse(figure, t.bound) != t.bound {
				v.Missed = append(v.Missed, fmt.Sprintf("%s: %.2f", r.Key, figure))
			}
		}
		verdicts = append(verdicts, v)
	}
	return verdicts
}
