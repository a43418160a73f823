package httpapi

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/link"
)

// holdExamples is the number of partitions that an api.LinkHold names.
const holdExamples = 5

func getLinks(c *Components, r *http.Request) (any, int, error) {
	img, v := c.Metadata.Image(), api.LinksView{Links: []api.LinkView{}}
	for l := range img.Links() {
		v.Links = append(v.Links, c.shownLink(r, linkView(img, l)))
	}
	return v, http.StatusOK, nil
}

func linkView(img *metadata.Image, l *metadata.Link) api.LinkView {
	v := api.LinkView{
		Name: l.Name, Source: l.Bootstrap, Cluster: l.ClusterID, Topics: l.Topics, Exclude: append([]string{}, l.Exclude...),
		BytesPerSecond: l.BytesPerSecond, TopicConfig: l.TopicConfig, Paused: l.Paused, Created: l.Created, Scope: api.LinkScope(link.ScopeOf(l)), States: map[string]int{},
		Login: cmp.Or(map[string]string{"": "none", link.OwnLogin(l.Name): "on_nodes"}[l.Login], "sent"),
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

func getLink(c *Components, r *http.Request) (any, int, error) {
	q := queryReader{Values: r.URL.Query()}
	only, partitions := q.Get("topic"), q.flag("partitions", true)
	if q.err != nil {
		return nil, statusRefused, q.err
	}
	if c.Links == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	s, err := c.Links.Status(r.Context(), r.PathValue("link"))
	if err != nil {
		return nil, http.StatusNotFound, errors.New(*kafka.Message(err))
	}
	v := linkStatusView(s, c.Now())
	v.Link = c.shownLink(r, v.Link)
	v.Topics = slices.DeleteFunc(v.Topics, func(t api.LinkedTopicView) bool { return only != "" && t.Name != only })
	for i := 0; i < len(v.Topics) && !partitions; i++ {
		v.Topics[i].Partitions = nil
	}
	return v, http.StatusOK, nil
}

func linkStatusView(s *link.Status, now time.Time) api.LinkStatusView {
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
			status, known := s.Partitions[link.Name{Topic: topic.Name, Index: m.Index}]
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
	follows bool // the partition is meant to
	waiting bool // because of a failure
}

// partition describes a partition. known means that status is from its leader.
func (w linkWatch) partition(topic *metadata.Topic, index int32, status link.PartitionStatus, known bool) linkedPartition {
	t, state := w.img.LinkedTopic(topic.ID), w.img.LinkedPartition(topic.TopicPartition(index))
	p := linkedPartition{LinkedPartitionView: api.LinkedPartitionView{Partition: index, End: kafka.NoOffset, SourceEnd: kafka.NoOffset, Skipped: state.Skipped}}
	if t == nil { // the link was deleted a moment ago
		return p
	}
	if p.follows = t.State.Fetches(); known {
		p.End, p.SourceEnd, p.Synced, p.Converted = status.HighWatermark, status.SourceEnd, millisOrNull(status.Synced), status.Converted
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
		// Before the first copy is complete, synced is only its start.
		if since <= t.Created.UnixMilli() && status.Lag() > 0 && status.LastTimestamp > 0 {
			since = min(since, status.LastTimestamp)
		}
		p.LagSeconds = new(lagSeconds(w.now, since))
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

// linkHolds groups partitions by why they make no progress: a broker of the source that fails holds
// thousands.
type linkHolds struct {
	all []api.LinkHold
	at  map[string]int
}

func (h *linkHolds) add(topic string, p *linkedPartition) {
	key := p.Stopped
	if p.waiting { // the texts of one cause differ in their offsets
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
