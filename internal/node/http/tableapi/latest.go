package tableapi

import (
	"fmt"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/metrics"
	"chronik/internal/views/table"
)

// latestView describes a topic's table of latest rows; nil if it has none. s is nil if its state is
// unknown.
func (a *API) latestView(t *metadata.Topic, s *table.LatestStatus) *api.LatestTableView {
	if !table.HasLatest(t) {
		return nil
	}
	if s == nil {
		return &api.LatestTableView{LagRecords: -1}
	}
	view := &api.LatestTableView{
		Rows: s.Rows, Files: s.Files, Bytes: s.Bytes, Building: s.Building, Keyless: s.Keyless,
		LagRecords: s.LagRecords, LagSeconds: s.Lag(a.Now()).Seconds(),
	}
	for _, f := range latestProblems(s, a.Now()) {
		view.Problems = append(view.Problems, f.Why)
	}
	if s.Rows == 0 && s.Keyless > 0 {
		view.Advice = "records without a key get no row here; produce them with keys, or set chronik.table.latest=false"
	}
	if !s.Complete.IsZero() {
		view.AgeSeconds = new(api.LagSeconds(a.Now(), s.Complete.UnixMilli()))
	}
	return view
}

// latestProblems returns findings without a topic.
func latestProblems(s *table.LatestStatus, now time.Time) (all []health.Finding) {
	add := func(kind *health.Kind, format string, args ...any) {
		all = append(all, health.Finding{Kind: kind, Why: fmt.Sprintf(format, args...)})
	}
	switch {
	case s.Error != "":
		add(&health.LatestStale, "%s", s.Error)
	case s.Stale(now) && s.Building:
		add(&health.LatestStale, "it has been building for %v", s.Lag(now).Round(time.Minute))
	case s.Stale(now):
		add(&health.LatestStale, "it has been behind the topic's table for %v", s.Lag(now).Round(time.Minute))
	case s.Undeleted != "":
		add(&health.Tables, "replaced files cannot be deleted: %s", s.Undeleted)
	}
	if s.Doubtful > 0 {
		add(&health.LatestDoubtful, "%s may be outdated or of deleted keys: retention or compaction removed later "+
			"records before the topic's table had them", human.Count(s.Doubtful, "row"))
	}
	if len(s.Split) > 0 {
		ids := lists.Map(s.Split, func(id uint32) string { return fmt.Sprint(id) })
		add(&health.LatestDoubtful, "the keys' schema has changed, so a key can have a row for each of the schemas %s",
			human.List(ids, 5))
	}
	return all
}

func (a *API) checkLatest(b *health.Builder, topic string, s *table.LatestStatus) {
	if s == nil {
		return
	}
	for _, f := range latestProblems(s, a.Now()) {
		f.Topic, f.Why = topic, "latest rows of "+topic+": "+f.Why
		b.Add(f)
	}
}

func (a *API) collectLatest(out metrics.Samples, topic string, s *table.LatestStatus) {
	if s == nil {
		return
	}
	out.Gauge("chronik_table_latest_lag_seconds",
		"Time for which the table of latest rows has been behind the topic's table; 0 while it is caught up.",
		int64(s.Lag(a.Now())/time.Second), "topic", topic)
}
