package httpapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/listener"
	"chronik/internal/node/observe/timeline"
	"chronik/internal/node/observe/traffic"
)

const (
	// liveWait is how long a request waits for the report of a node.
	liveWait = 2 * time.Second
	// The writers, and the groups, of one topic in a list of topics and by itself.
	clientsInList, clientsOfTopic = 10, 200
)

// askLive returns the reports of this node and of the other nodes that are not fenced, and for each
// of the remaining nodes why it has none. local runs in the caller's goroutine.
func askLive[T any](c *Components, r *http.Request, path string, local func(context.Context) T) (
	reports map[kafka.BrokerID]T, silent map[kafka.BrokerID]error,
) {
	ctx, cancel := context.WithTimeout(r.Context(), liveWait)
	defer cancel()
	brokers := slices.DeleteFunc(slices.Collect(c.Metadata.Image().Brokers()),
		func(b *metadata.Broker) bool { return b.ID == c.NodeID })
	answers, errs := make([]T, len(brokers)), make([]error, len(brokers))
	var calls sync.WaitGroup
	for i, b := range brokers {
		if b.Fenced {
			errs[i] = errors.New("it is down")
			continue
		}
		client := clientFor(r)
		calls.Go(func() { errs[i] = c.getFrom(ctx, b.ID, client, path, &answers[i]) })
	}
	reports, silent = map[kafka.BrokerID]T{c.NodeID: local(ctx)}, map[kafka.BrokerID]error{}
	calls.Wait()
	for i, b := range brokers {
		if errs[i] == nil {
			reports[b.ID] = answers[i]
		} else {
			silent[b.ID] = errs[i]
		}
	}
	return reports, silent
}

func missingNodes(silent map[kafka.BrokerID]error) []string {
	missing := []string{}
	for _, id := range slices.Sorted(maps.Keys(silent)) {
		missing = append(missing, fmt.Sprintf("node %d is not included: %v", id, silent[id]))
	}
	return missing
}

func getRates(c *Components, r *http.Request) (any, int, error) {
	if c.Rates == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	if forwarded(r) {
		return c.Rates.Intervals(), 0, nil
	}
	only := kafka.NoLeader
	if given := r.URL.Query().Get("node"); given != "" {
		id, err := brokerNamed(c.Metadata.Image(), given)
		if err != nil {
			return nil, http.StatusNotFound, err
		}
		only = id
	}
	reports, silent := askLive(c, r, "/v1/rates", func(context.Context) []traffic.Interval { return c.Rates.Intervals() })
	if only != kafka.NoLeader {
		maps.DeleteFunc(reports, func(id kafka.BrokerID, _ []traffic.Interval) bool { return id != only })
		maps.DeleteFunc(silent, func(id kafka.BrokerID, _ error) bool { return id != only })
	}
	v := traffic.Sum(reports, listener.LatencyBounds[:])
	v.Missing = missingNodes(silent)
	return v, 0, nil
}

func getTimeline(c *Components, r *http.Request) (any, int, error) {
	if c.Timeline == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	given := queryReader{Values: r.URL.Query()}
	q := timeline.Query{Category: given.Get("category"), Node: kafka.NoLeader, Until: math.MaxInt64}
	categories := []string{api.TimelineNodes, api.TimelinePartitions, api.TimelineTopics, api.TimelineConfiguration, api.TimelineMoves}
	if q.Category != "" && !slices.Contains(categories, q.Category) {
		return nil, http.StatusBadRequest, fmt.Errorf("category=%s: want one of %s", clip(q.Category), strings.Join(categories, ", "))
	}
	if node := given.Get("node"); node != "" { // it may have been removed
		id, err := strconv.ParseInt(node, 10, 32)
		if err != nil || id < 0 {
			return nil, http.StatusBadRequest, fmt.Errorf("node=%s: want the ID of a node", clip(node))
		}
		q.Node = kafka.BrokerID(id)
	}
	var err error
	if until := given.Get("until"); until != "" {
		if q.Until, err = api.ParseTime(until, time.Now()); err != nil {
			return nil, http.StatusBadRequest, fmt.Errorf("until: %w", err)
		}
	}
	if q.Limit = given.number("limit", summariesDefault, 1, summariesMax); given.err != nil {
		return nil, statusRefused, given.err
	}
	may := c.topicRights(r)
	q.HidesConfig = func(topic string) bool { return !may(acl.DescribeConfigs, topic) }
	v := c.Timeline.View(q)
	v.Node = c.NodeID
	return v, 0, nil
}

func getClients(c *Components, r *http.Request) (any, int, error) {
	if c.Server == nil {
		return nil, http.StatusServiceUnavailable, c.starting()
	}
	q := queryReader{Values: r.URL.Query()}
	limit := q.number("limit", summariesDefault, 1, summariesMax)
	if q.err != nil {
		return nil, statusRefused, q.err
	}
	visible, clientsMax := c.visibleTopics(r), clientsInList
	only, after, part := q.Get("topic"), q.Get("after"), strings.ToLower(q.Get("q"))
	if only != "" {
		clientsMax = clientsOfTopic
	}
	wanted := func(topic string) bool {
		return topic > after && (only == "" || topic == only) && (part == "" || strings.Contains(strings.ToLower(topic), part)) &&
			visible(topic)
	}
	local := func(ctx context.Context) api.ClientsView {
		return traffic.MergeClients([]api.ClientsView{c.writers(r, wanted), c.readers(ctx, r, wanted)}, limit, clientsMax)
	}
	if forwarded(r) {
		return local(r.Context()), 0, nil
	}
	reports, silent := askLive(c, r, "/v1/clients?"+q.Encode(), local)
	v := traffic.MergeClients(slices.Collect(maps.Values(reports)), limit, clientsMax)
	v.Missing = append(v.Missing, missingNodes(silent)...)
	slices.Sort(v.Missing)
	return v, 0, nil
}

// writers returns who writes to this node. Kafka's API does not tell a user who else writes, so a
// client that may not describe the cluster sees only the writers with its own principal.
func (c *Components) writers(r *http.Request, wanted func(topic string) bool) (v api.ClientsView) {
	img, now, own := c.Metadata.Image(), c.Now(), clientFor(r).Principal
	all := c.mayDescribeCluster(r)
	for w, last := range c.API.Traffic.Writers(now) {
		if t := img.TopicByID(w.Topic); t != nil && (all || w.Principal == own) && wanted(t.Name) {
			view := api.WriterView{Client: w.Client, Principal: w.Principal, LastWrite: last}
			if w.Host.IsValid() {
				view.Host = w.Host.String()
			}
			v.Topics = append(v.Topics, api.TopicClients{Topic: t.Name, Writers: []api.WriterView{view}})
		}
	}
	if c.API.Traffic.Overflowed(now) {
		v.Missing = []string{fmt.Sprintf("node %d has more writers than it remembers", c.NodeID)}
	}
	return v
}

// readers returns the groups that this node coordinates, by the topics of their committed offsets.
func (c *Components) readers(ctx context.Context, r *http.Request, wanted func(topic string) bool) (v api.ClientsView) {
	img, visible := c.Metadata.Image(), c.describable(r, acl.Group)
	for _, g := range c.Groups.Views(ctx) {
		var reader *api.ReaderView // of the topic of the previous offset; nil if that is not shown
		for i, o := range g.Offsets {
			if i == 0 || o.Topic != g.Offsets[i-1].Topic {
				reader = nil
				if wanted(o.Topic) && img.Topic(o.Topic) != nil && visible(g.Group) {
					groups := []api.ReaderView{{Group: g.Group, Members: len(g.Members)}}
					reader, v.Topics = &groups[0], append(v.Topics, api.TopicClients{Topic: o.Topic, Groups: groups})
					_, reader.GroupBase64 = api.Text([]byte(g.Group))
				}
			}
			if reader != nil && o.Committed.After(reader.LastCommit) {
				reader.LastCommit = o.Committed.UTC()
			}
		}
	}
	if ctx.Err() != nil {
		v.Missing = []string{fmt.Sprintf("node %d has not listed all its groups in time", c.NodeID)}
	}
	return v
}
