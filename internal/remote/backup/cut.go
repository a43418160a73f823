package backup

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// Cut identifies the transactions that are completely in the bucket: their records and markers in
// all published partitions, and their offsets. A standby or a restore commits exactly these.
// Package publish writes cuts.
type Cut struct {
	Version int   `json:"version"`
	Number  int64 `json:"number"` // a cut includes all transactions of the cuts with lower numbers
	// Began is when the cut began, in milliseconds since 1970: it has all commits acknowledged
	// before then. It is only reported, and decides no transaction's outcome.
	Began   int64            `json:"began"`
	Decided record.Decisions `json:"decided"`
	// Packs has the time of the last pack that the cut needs, by node. A replicated bucket may get
	// these packs later than the cut.
	Packs  map[kafka.BrokerID]int64 `json:"packs"`
	Groups []Group                  `json:"groups"` // the offsets that transactions commit, as of the cut
}

// Has reports whether a transaction is in the cut, which may be nil.
func (c *Cut) Has(d record.Decision) bool { return c != nil && c.Decided.Has(d) }

// CutsPrefix returns the key prefix of a cluster's cuts. It is below the prefix of the packs, so
// that one listing finds both.
func CutsPrefix(directory, cluster string) string {
	return format.PacksPrefix(directory, cluster) + "cuts/"
}

// CutKey returns the key of a cut.
func CutKey(directory, cluster string, number int64) string {
	return fmt.Sprintf("%s%020d", CutsPrefix(directory, cluster), number)
}

// ParseCutKey parses the key of a cut in a directory; ok is false for every other key.
func ParseCutKey(directory, key string) (cluster string, number int64, ok bool) {
	rest, _ := strings.CutPrefix(key, directory+"/packs/")
	cluster, digits, _ := strings.Cut(rest, "/cuts/")
	number, err := strconv.ParseInt(digits, 10, 64)
	return cluster, number, err == nil && CutKey(directory, cluster, number) == key
}

// WriteCut creates a cut. It fails with bucket.ErrExists if its number is taken.
func WriteCut(ctx context.Context, b bucket.Bucket, directory, cluster string, c *Cut) error {
	c.Version = version
	content, err := compress(c)
	if err != nil {
		return err
	}
	return bucket.Write(ctx, b, CutKey(directory, cluster, c.Number), content)
}

// ReadCut reads a cut. It returns nil if the cut is damaged.
func ReadCut(ctx context.Context, b bucket.Bucket, key string) (*Cut, error) {
	content, err := bucket.ReadAll(ctx, b, key, reportBytesMax)
	if err != nil {
		return nil, err
	}
	c := &Cut{}
	if damaged := decompress(content, c); damaged != nil {
		return nil, nil
	}
	if c.Version != version {
		return nil, fmt.Errorf("%s/%s: %w", b.Name(), key, unsupportedVersion(c.Version))
	}
	return c, nil
}

// limit returns copies of the reports in which offsets committed by transactions outside the cut
// are rolled back. c may be nil.
func (c *Cut) limit(all []*Report) []*Report {
	var limited []*Report
	if c != nil && !c.abandoned(all) {
		limited = append(limited, &Report{Written: c.Began, Groups: c.Groups})
	}
	for _, r := range all {
		copied := *r
		copied.Groups = slices.Clone(r.Groups)
		for i, g := range r.Groups {
			var kept []Offset
			for _, o := range g.Offsets {
				if o.Decision.IsZero() || c.Has(o.Decision) {
					o.Decision, o.Before = record.Decision{}, nil
					kept = append(kept, o)
				} else if o.Before != nil {
					kept = append(kept, *o.Before)
				}
			}
			copied.Groups[i].Offsets = kept
		}
		limited = append(limited, &copied)
	}
	return limited
}

// abandoned reports whether the cluster stopped writing cuts after the cut c, which may be nil.
// reports must be sorted by time.
func (c *Cut) abandoned(all []*Report) bool {
	if len(all) == 0 {
		return c == nil
	}
	last := all[len(all)-1]
	return !last.Cuts && (c == nil || last.Written > c.Began)
}

// accountTransactions adds warnings to r about transactions that may have been restored only in
// part.
func (s *source) accountTransactions(r *Result, done Outcome) {
	const partly = "may be committed in only some of their partitions"
	note := func(format string, args ...any) { r.Notes = append(r.Notes, fmt.Sprintf(format, args...)) }
	if done.Decided != nil {
		r.Reported = min(r.Reported, *done.Decided)
	}
	if topics := lists.Set(done.Partial); len(topics) > 0 {
		note("transactions %s, because the bucket has their commit, and not all of their records; check these topics and those written with them: %s",
			partly, strings.Join(topics, ", "))
	}
	switch {
	case s.saved.Transactions == "":
	case len(done.Packs) == 0 || s.silent || s.cut != nil && s.uncut:
		note("the replaced cluster did not publish its records on all nodes (region.publish.interval.ms): its last transactions %s, "+
			"and the offsets of groups may not match them", partly)
	case s.uncut:
		note("the replaced cluster was below level %d, so its transactions were matched by their times: "+
			"the last ones %s if the clocks of its nodes differed, or if a partition was not published for 10 minutes, "+
			"and the offsets of groups may not match them", metadata.CutLevel, partly)
	}
}
