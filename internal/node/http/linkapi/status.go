package linkapi

import (
	"cmp"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
	"chronik/internal/node/observe/metrics"
	"chronik/internal/remote/link"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// API serves the routes.
type API struct {
	*web.Node
	Links *link.Service
}

// Feature returns the routes and the metrics.
func (a *API) Feature() web.Feature {
	// ALTER on the cluster lets a user give any permission to anybody.
	alter := web.OnCluster(acl.Alter)
	return web.Feature{Metrics: a.collect, Routes: []web.Route{
		web.Change("POST /v1/link-check", a.checkLink).Needing(alter),
		web.Read("GET /v1/links", a.getLinks).Early(),
		web.Change("POST /v1/links", a.createLink).Needing(alter),
		web.Read("GET /v1/links/{link}", a.getLink).Counting(a.AllPartitions),
		web.Change("PATCH /v1/links/{link}", a.changeLink).Needing(alter),
		web.Change("DELETE /v1/links/{link}", a.deleteLink).Needing(alter),
		web.Change("POST /v1/links/{link}/resume", a.resumeLink).Needing(alter),
		web.Change("POST /v1/links/{link}/account", a.accountForLink).Needing(alter),
		web.Change("POST /v1/links/{link}/verify", a.verifyLink).Needing(alter),
		web.Change("POST /v1/links/{link}/cutover", a.cutOverLink).Needing(alter),
		web.Change("POST /v1/links/{link}/back", a.returnLink).Needing(alter),
	}}
}

// holdExamples is the number of partitions that an api.LinkHold names.
const holdExamples = 5

func (a *API) getLinks(r *web.Request) (any, error) {
	img, v := a.Metadata.Image(), api.LinksView{Links: []api.LinkView{}}
	for l := range img.Links() {
		v.Links = append(v.Links, a.shownLink(r, linkView(img, l)))
	}
	return v, nil
}

func linkView(img *metadata.Image, l *metadata.Link) api.LinkView {
	v := api.LinkView{
		Name: l.Name, Source: l.Bootstrap, Cluster: l.ClusterID, Topics: l.Topics, Exclude: append([]string{}, l.Exclude...),
		BytesPerSecond: l.BytesPerSecond, TopicConfig: l.TopicConfig, Paused: l.Paused, Created: l.Created, Scope: api.LinkScope(source.ScopeOf(l)), States: map[string]int{},
		Login: cmp.Or(map[string]string{"": "none", source.OwnLogin(l.Name): "on_nodes"}[l.Login], "sent"),
	}
	for topic, t := range img.LinkedTopics(l.Name) {
		v.States[string(t.State)]++
		for p := range topic.Partitions.All() {
			if t.State.Fed() && img.LinkedPartition(topic.TopicPartition(p.Index)).Stopped() {
				v.Stopped++
			}
		}
	}
	return v
}

func (a *API) getLink(r *web.Request) (any, error) {
	q := r.Query()
	only, partitions := q.Get("topic"), q.Flag("partitions", true)
	if q.Err != nil {
		return nil, q.Err
	}
	s, err := a.Links.Status(r.Context(), r.PathValue("link"))
	if err != nil {
		return nil, web.Errorf(http.StatusNotFound, "%s", *kafka.Message(err))
	}
	v := linkStatusView(s, a.Now())
	v.Link = a.shownLink(r, v.Link)
	v.Topics = slices.DeleteFunc(v.Topics, func(t api.LinkedTopicView) bool { return only != "" && t.Name != only })
	for i := 0; i < len(v.Topics) && !partitions; i++ {
		v.Topics[i].Partitions = nil
	}
	return v, nil
}

func linkStatusView(s *target.Status, now time.Time) api.LinkStatusView {
	w := watchLink(s.Image, s.Link, now)
	v := api.LinkStatusView{
		Link: linkView(s.Image, s.Link), Idle: w.idle, Problems: append([]string{}, s.Problems...), Notes: s.Notes, Topics: []api.LinkedTopicView{},
	}
	var topics []*metadata.Topic
	for topic := range s.Image.LinkedTopics(s.Link.Name) {
		topics = append(topics, topic)
	}
	slices.SortFunc(topics, func(a, b *metadata.Topic) int { return cmp.Compare(a.Name, b.Name) })
	holds, lagBytes := linkHolds{all: []api.LinkHold{}, at: map[string]int{}}, map[kafka.BrokerID]int64{}
	for _, topic := range topics {
		t := s.Image.LinkedTopic(topic.ID)
		tv := api.LinkedTopicView{Name: topic.Name, State: string(t.State), Since: t.Since, PartitionCount: topic.Partitions.Len()}
		for m := range topic.Partitions.All() {
			status, known := s.Partitions[source.Name{Topic: topic.Name, Index: m.Index}]
			p := w.partition(topic, m.Index, status, known)
			p.addTo(&tv.Lag)
			p.addTo(&v.Lag)
			holds.add(topic.Name, &p)
			tv.Partitions, lagBytes[m.Leader] = append(tv.Partitions, p.LinkedPartitionView), lagBytes[m.Leader]+p.LagBytes
		}
		v.Topics = append(v.Topics, tv)
	}
	v.Holds = holds.sorted()
	left, known := 0.0, v.Lag.Unknown+v.Lag.Waiting == 0 && (v.Lag.Records == 0 || v.Lag.Bytes > 0)
	for node, speed := range s.Speeds {
		seconds, ok := speed.Left(lagBytes[node])
		left, known = max(left, seconds), known && ok
		v.CopiedPerSecond, v.GrowthPerSecond = v.CopiedPerSecond+int64(speed.Copied), v.GrowthPerSecond+int64(speed.Growth)
	}
	if known {
		v.SecondsLeft = &left
	}
	return v
}

// linkWatch describes the partitions of a link, in the same way for the status, explanations,
// health and metrics.
type linkWatch struct {
	img  *metadata.Image
	now  time.Time
	idle string
}

func watchLink(img *metadata.Image, l *metadata.Link, now time.Time) linkWatch {
	w := linkWatch{img: img, now: now}
	if img.Follows() != "" {
		w.idle = "the link runs in cluster " + img.Follows() + ", which this cluster follows"
	} else if l.Paused {
		w.idle = "the link is paused; continue with `chronik link update " + l.Name + " --paused=false`"
	}
	return w
}

type linkedPartition struct {
	api.LinkedPartitionView
	follows bool // the partition is meant to follow the source
	waiting bool // the partition is waiting for a retry after a failure
}

// partition describes a linked partition. known is true if status comes from the partition's
// leader.
func (w linkWatch) partition(topic *metadata.Topic, index int32, status target.PartitionStatus, known bool) linkedPartition {
	t, state := w.img.LinkedTopic(topic.ID), w.img.LinkedPartition(topic.TopicPartition(index))
	p := linkedPartition{LinkedPartitionView: api.LinkedPartitionView{Partition: index, End: kafka.NoOffset, SourceEnd: kafka.NoOffset, Skipped: state.Skipped}}
	if t == nil { // the link was deleted a moment ago
		return p
	}
	if p.follows = t.State.Fetches(); known {
		p.End, p.SourceEnd, p.Synced, p.Converted = status.HighWatermark, status.SourceEnd, api.MillisOrNull(status.Synced), status.Converted
	}
	switch {
	case !t.State.Fed():
		p.Cutover = &state.Cutover
	case state.Stopped():
		p.Stopped, p.Waits = string(state.Stop.Cause), state.Stop.Text
	case !p.follows:
	case w.idle != "":
		p.Waits = w.idle
	case !known:
		p.Waits, p.waiting = "no leader has responded", true
	case status.SourceEnd == kafka.NoOffset:
		p.Waits, p.waiting = cmp.Or(status.Waits, "the leader has no response from the source yet"), true
	default:
		p.Waits, p.waiting, p.LagRecords, p.LagBytes = status.Waits, status.Waits != "", new(status.Lag()), status.LagBytes
	}
	if since := status.Synced; p.follows && since > 0 {
		// During the initial copy, synced is only the time at which that copy began.
		if since <= t.Created.UnixMilli() && status.Lag() > 0 && status.LastTimestamp > 0 {
			since = min(since, status.LastTimestamp)
		}
		p.LagSeconds = new(api.LagSeconds(w.now, since))
	}
	return p
}

func (p *linkedPartition) addTo(lag *api.LinkLag) {
	if lag.Skipped += p.Skipped; !p.follows {
		return
	}
	lag.Partitions++
	if p.Stopped != "" {
		lag.Stopped++
	} else if p.waiting {
		lag.Waiting++
	}
	if p.LagRecords == nil {
		lag.Unknown++
	} else {
		lag.Records, lag.Bytes = lag.Records+*p.LagRecords, lag.Bytes+p.LagBytes
	}
	if p.LagSeconds != nil && (lag.Seconds == nil || *p.LagSeconds > *lag.Seconds) {
		lag.Seconds = p.LagSeconds
	}
}

// linkHolds groups partitions by the reason why they make no progress. One failed broker at the
// source can hold up thousands of them.
type linkHolds struct {
	all []api.LinkHold
	at  map[string]int
}

func (h *linkHolds) add(topic string, p *linkedPartition) {
	key := p.Stopped
	if p.waiting { // ignore digits: messages with the same cause differ in their offsets
		key = strings.Map(func(r rune) rune {
			if r >= '0' && r <= '9' {
				return -1
			}
			return r
		}, p.Waits)
	} else if key == "" {
		return
	}
	if _, ok := h.at[key]; !ok {
		h.at[key], h.all = len(h.all), append(h.all, api.LinkHold{Stopped: p.Stopped, Why: p.Waits})
	}
	hold := &h.all[h.at[key]]
	if hold.Partitions++; len(hold.Examples) < holdExamples {
		hold.Examples = append(hold.Examples, topic+"/"+strconv.Itoa(int(p.Partition)))
	}
}

func (h *linkHolds) sorted() []api.LinkHold {
	slices.SortStableFunc(h.all, func(a, b api.LinkHold) int {
		return cmp.Or(cmp.Compare(b.Stopped, a.Stopped), cmp.Compare(b.Partitions, a.Partitions))
	})
	return h.all
}

// shownLink prepares a link for a response. It removes the link's topic configuration unless the
// client may see it.
func (a *API) shownLink(r *web.Request, v api.LinkView) api.LinkView {
	if r.MayRead(acl.DescribeConfigs, acl.Cluster, acl.ClusterName) != nil {
		v.TopicConfig = nil
	}
	return v
}

// The rest of this file reports the linked partitions that this node leads: in metrics, health and
// explanations. None of it asks another node or the source.

// ledPartitions yields the partitions of a node's status with the names of their topics.
func (w linkWatch) ledPartitions(n *target.NodeStatus) iter.Seq2[string, linkedPartition] {
	return func(yield func(string, linkedPartition) bool) {
		for _, status := range n.Partitions {
			if topic := w.img.Topic(status.Topic); topic != nil && !yield(topic.Name, w.partition(topic, status.Index, status, true)) {
				return
			}
		}
	}
}

func (a *API) collect(out metrics.Samples) {
	img := a.Metadata.Image()
	for l := range img.Links() {
		n := a.Links.Local(l.Name)
		var lag api.LinkLag
		for _, p := range watchLink(img, l, a.Now()).ledPartitions(n) {
			p.addTo(&lag)
		}
		out.Gauge("chronik_link_partitions",
			"Partitions that the migration link is set to copy from its source cluster.", int64(lag.Partitions), "link", l.Name)
		out.Gauge("chronik_link_partitions_stopped", "Linked partitions that have stopped and need an operator.", int64(lag.Stopped), "link", l.Name)
		out.Gauge("chronik_link_partitions_waiting", "Linked partitions that are retrying after a failure.", int64(lag.Waiting), "link", l.Name)
		out.Gauge("chronik_link_lag_records",
			"Link lag in records: offsets in the source cluster that are not yet copied and committed here.", lag.Records, "link", l.Name)
		out.Gauge("chronik_link_lag_bytes", "Estimated link lag in bytes.", lag.Bytes, "link", l.Name)
		if lag.Seconds != nil {
			out.Fraction("chronik_link_lag_seconds",
				"Time since the slowest partition was last caught up with the source cluster, in seconds; absent while unknown.", *lag.Seconds, "link", l.Name)
		}
		out.Gauge("chronik_link_skipped_records", "Offsets skipped because the source deleted them before they were copied.", lag.Skipped, "link", l.Name)
		out.Counter("chronik_link_copied_bytes_total", "Bytes of record batches that this node has copied since the link last changed.", n.Bytes, "link", l.Name)
		out.Gauge("chronik_link_problems",
			"Link failures other than stopped or retrying partitions, such as topics that cannot be created.", int64(len(n.Problems)), "link", l.Name)
		out.Gauge("chronik_link_paused", "1 while the link is paused, else 0.", metrics.Truth(l.Paused), "link", l.Name)
	}
}

// CheckHealth adds the links that wait, have stopped or fail.
func (a *API) CheckHealth(r *web.Request, b *health.Builder) {
	img := a.Metadata.Image()
	for l := range img.Links() {
		n := a.Links.Local(l.Name)
		for topic, p := range watchLink(img, l, a.Now()).ledPartitions(n) {
			f := health.Finding{Kind: &health.LinkWaits, Topic: topic, Partition: p.Partition, Why: p.Waits}
			if p.Stopped != "" {
				f.Kind, f.Since = &health.LinkStopped, img.LinkedPartition(img.Topic(topic).TopicPartition(p.Partition)).Since
			} else {
				f.Why = r.ShownFailure(f.Why)
			}
			if p.Stopped != "" || p.waiting {
				b.Add(f)
			}
		}
		for _, problem := range n.Problems {
			b.Add(health.Finding{Kind: &health.LinkFails, Why: "link " + l.Name + ": " + problem})
		}
	}
}

// Explain adds why clients cannot write a linked topic, and how far the partition has been copied.
func (a *API) Explain(r *web.Request, e *api.Explanation, img *metadata.Image, topic *metadata.Topic, m *metadata.Partition) {
	t := img.LinkedTopic(topic.ID)
	if t == nil || a.Links == nil {
		return
	}
	note := func(format string, args ...any) { e.Notes = append(e.Notes, fmt.Sprintf(format, args...)) }
	status, leads := a.Links.LocalPartition(topic, m, t)
	p := watchLink(img, img.Link(t.Link), a.Now()).partition(topic, m.Index, status, leads)
	switch {
	case t.State.Fed():
		note("its records come from the source of link %s (%s): clients cannot write them until `chronik link cutover %s`", t.Link, t.State, topic.Name)
	case t.State == metadata.LinkOpen:
		note("its records below offset %d came from the source of link %s", *p.Cutover, t.Link)
	default:
		note("clients cannot write: the topic was handed back to the source of link %s (%s)", t.Link, t.State)
	}
	if p.LagRecords != nil && p.LagSeconds != nil {
		note("the source ends at offset %d: the copy is %d records (about %d bytes) and %.0f s behind", p.SourceEnd, *p.LagRecords, p.LagBytes, *p.LagSeconds)
	}
	if p.Skipped > 0 {
		note("the source deleted %d offsets before they were copied, and the copy has gone on without them", p.Skipped)
	}
	switch {
	case p.Stopped != "":
		e.WaitsFor = append(e.WaitsFor, "the copy has stopped: "+p.Waits)
	case p.waiting && leads:
		e.WaitsFor = append(e.WaitsFor, "the next records of the source are not copied yet: "+r.ShownFailure(p.Waits))
	case !p.waiting && p.Waits != "":
		e.WaitsFor = append(e.WaitsFor, p.Waits)
	}
}
