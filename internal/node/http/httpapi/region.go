package httpapi

import (
	"context"
	"errors"
	"math"
	"net/http"
	"time"

	"chronik/internal/node/http/api"
	"chronik/internal/remote/standby"
)

func getRegion(c *Components, r *http.Request) (any, int, error) {
	if c.Mirror == nil {
		return nil, http.StatusNotFound, errNoBucket
	}
	ctx, cancel := context.WithTimeout(r.Context(), changeMax)
	defer cancel()
	s, err := c.Mirror.Status(ctx)
	if errors.Is(err, standby.ErrFollowsNone) {
		v := api.RegionView{Cluster: c.Metadata.Image().ClusterID(), Problems: []string{}, Partitions: []api.RegionPartitionView{}}
		if err := c.Backups.Fenced(); err != nil {
			v.Fenced = err.Error()
		}
		if c.Publisher != nil && c.Publisher.Refusal() != nil { // the refusal also tells the operator what to do
			v.Fenced = c.Publisher.Refusal().Error()
		}
		if c.Publisher != nil && c.Publisher.Problem() != "" {
			v.Problems = append(v.Problems, c.Publisher.Problem())
		}
		return v, http.StatusOK, nil
	}
	if err != nil {
		return nil, http.StatusServiceUnavailable, err
	}
	v := api.RegionView{Follows: s.Follows, Cluster: s.Cluster, Saved: millisOrNull(s.Saved), Promotes: s.Promotes != "",
		Published: s.Published, Unread: s.Unread, LagBytes: s.Behind, Problems: append([]string{}, s.Problems...),
		Partitions: []api.RegionPartitionView{}}
	if s.Published && s.Applied > 0 {
		v.LagSeconds = new(lagSeconds(c.Now(), s.Applied))
	}
	for _, b := range s.Behinds {
		v.LagRecords += b.Missing()
		v.Partitions = append(v.Partitions, api.RegionPartitionView{Topic: b.Topic,
			Partition: b.Partition, End: b.End, KnownEnd: b.Known, Reported: millisOrNull(b.Reported),
			Missing: b.Missing(), Waits: b.Waits, Differs: b.Differs})
	}
	return v, http.StatusOK, nil
}

// lagSeconds is infinite if no time is known up to which the records are complete, so that an alert
// on the lag fires.
func lagSeconds(now time.Time, appliedMillis int64) float64 {
	if appliedMillis == 0 {
		return math.Inf(1)
	}
	return max(0, now.Sub(time.UnixMilli(appliedMillis)).Seconds())
}

func millisOrNull(ms int64) *time.Time {
	if ms == 0 {
		return nil
	}
	return new(time.UnixMilli(ms).UTC())
}

// regionSamples collects how this node follows another cluster.
func (c *Components) regionSamples(out samples) {
	if c.Mirror == nil || c.Metadata.Image().Follows() == "" {
		return
	}
	s := c.Mirror.Local()
	out.gauge("chronik_region_lag_bytes", "Bytes that the followed cluster has published and that the partitions led by this node lack.", s.Behind)
	if at, published := s.AppliedUntil(); published {
		out.fraction("chronik_region_lag_seconds",
			"The age of the newest records of the followed cluster that the partitions "+
				"led by this node have completely, in seconds; +Inf while there are none.",
			lagSeconds(c.Now(), at))
	}
	failing := truth(s.Error != "")
	out.gauge("chronik_region_failing", "1 if this node cannot read what the followed cluster publishes, else 0.", failing)
}
