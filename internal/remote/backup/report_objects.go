package backup

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"time"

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

// WriteReport writes a report, thins out the node's earlier ones, and returns the times of those in
// the bucket. earlier is the result of the last call, which saves a listing, or nil.
func WriteReport(ctx context.Context, b bucket.Bucket, directory string, r *Report, earlier []int64) (stored []int64, err error) {
	r.Version = ownership.Version
	content, err := compress(r)
	if err != nil {
		return nil, err
	}
	if earlier == nil {
		for o, err := range b.List(ctx, ownership.NodePrefix(directory, r.Node), "") {
			if err != nil {
				return nil, err
			}
			if written, err := ownership.ReportTime(o.Key); err == nil && ownership.IsReport(o.Key) {
				earlier = append(earlier, written)
			}
		}
	}
	if err := bucket.Write(ctx, b, ownership.ReportKey(directory, r.Node, r.Written), content); err != nil {
		return nil, err
	}
	var old []string
	var before int64
	for _, written := range earlier {
		if keepsReport(written, before, r.Written) {
			stored = append(stored, written)
		} else if written != r.Written {
			old = append(old, ownership.ReportKey(directory, r.Node, written))
		}
		before = written
	}
	if len(old) > 0 {
		err = b.Delete(ctx, old...)
	}
	return append(stored, r.Written), err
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
