package backup

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"time"

	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/ownership"
)

// Only a node's newest report counts, but some earlier ones stay. A tool that copies a live bucket
// lists the objects first and fetches them later, when the newest one in its list is long replaced.
// An earlier report also stands in for a damaged one.

// reportsKept says which replaced reports stay: the first one of each period, up to an age.
var reportsKept = []struct{ period, age time.Duration }{
	{5 * time.Second, time.Minute},
	{time.Minute, 10 * time.Minute},
	{10 * time.Minute, time.Hour},
}

// keepsReport reports whether a report stays, given the time of the one before it.
func keepsReport(written, before, now int64) bool {
	for _, k := range reportsKept {
		first := written/k.period.Milliseconds() != before/k.period.Milliseconds()
		if first && written < now && now-written <= k.age.Milliseconds() { // a later one would hide the new report
			return true
		}
	}
	return false
}

// StoredReport is a report in the bucket.
type StoredReport struct {
	Written int64
	Base    int64 // see Report.Base; unknownBase if the report is only known from a listing
	large   bool  // its size in that listing is enough for a base
}

const unknownBase = -1

// mayNeed reports whether another report may be the base of r.
func (r StoredReport) mayNeed(other StoredReport) bool {
	if r.Base != unknownBase {
		return r.Base == other.Written
	}
	period := baseEvery.Milliseconds()
	return other.large && other.Written < r.Written && other.Written/period == r.Written/period
}

// WriteReport writes a report, thins out the node's earlier ones, and returns those in the bucket.
// earlier is the result of the last call, which saves a listing, or nil.
func WriteReport(ctx context.Context, codecs *record.Codecs, b bucket.Bucket, directory string, r *Report, groups []*Block,
	earlier []StoredReport,
) (stored []StoredReport, err error) {
	r.Version = ownership.Version
	content, err := encodeReport(codecs, *r, groups)
	if err != nil {
		return nil, err
	}
	if earlier == nil {
		for o, err := range b.List(ctx, ownership.NodePrefix(directory, r.Node), "") {
			if err != nil {
				return nil, err
			}
			if written, err := ownership.ReportTime(o.Key); err == nil && ownership.IsReport(o.Key) {
				earlier = append(earlier, StoredReport{Written: written, Base: unknownBase, large: o.Size >= baseBytesMin})
			}
		}
	}
	if err := bucket.Write(ctx, b, ownership.ReportKey(directory, r.Node, r.Written), content); err != nil {
		return nil, err
	}
	kept := map[int64]bool{r.Base: true}
	var before int64
	for _, e := range earlier {
		if keepsReport(e.Written, before, r.Written) {
			kept[e.Written] = true
			for _, other := range earlier {
				kept[other.Written] = kept[other.Written] || e.mayNeed(other)
			}
		}
		before = e.Written
	}
	var old []string
	for _, e := range earlier {
		if kept[e.Written] && e.Written != 0 {
			stored = append(stored, e)
		} else if e.Written != r.Written {
			old = append(old, ownership.ReportKey(directory, r.Node, e.Written))
		}
	}
	if len(old) > 0 {
		needed := []string{ownership.ReportKey(directory, r.Node, r.Written)}
		if r.Base != 0 {
			needed = append(needed, ownership.ReportKey(directory, r.Node, r.Base))
		}
		err = bucket.DeleteSuperseded(ctx, b, old, needed...)
	}
	return append(stored, StoredReport{Written: r.Written, Base: r.Base}), err
}

// ReportReader reads the reports in a directory, again and again. The zero value is ready.
type ReportReader struct {
	// Damaged has a message for each report that the last Read had to pass over.
	Damaged []string

	known map[string]*Report // by key
}

// Read returns the newest intact report of each node, sorted by time.
func (rr *ReportReader) Read(ctx context.Context, b bucket.Bucket, directory string) ([]*Report, error) {
	keys, err := ownership.ListReports(ctx, b, directory)
	if err != nil {
		return nil, err
	}
	known := map[string]*Report{}
	var damaged []string
	done := "" // the last node that has a report
	for _, key := range slices.Backward(keys) {
		if path.Dir(key) == done {
			continue
		}
		var err error
		r := rr.known[key]
		if r == nil {
			r, err = ReadReport(ctx, b, key)
		}
		switch {
		case errors.Is(err, bucket.ErrNotFound): // it was replaced meanwhile
		case errors.Is(err, ErrDamaged):
			damaged = append(damaged, err.Error()+"; the offsets of that node's groups are older, or missing")
		case err != nil:
			return nil, err
		default:
			known[key] = r
			done = path.Dir(key)
		}
	}
	rr.known = known
	rr.Damaged = damaged
	return SortedReports(slices.Collect(maps.Values(known))), nil
}

// Reports returns the newest report of each node. It fails if one of them is damaged.
func Reports(ctx context.Context, b bucket.Bucket, directory string) ([]*Report, error) {
	var rr ReportReader
	all, err := rr.Read(ctx, b, directory)
	if len(rr.Damaged) > 0 {
		return nil, errors.New(rr.Damaged[0] + "; delete it to continue")
	}
	return all, err
}
