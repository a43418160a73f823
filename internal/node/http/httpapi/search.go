package httpapi

import (
	"errors"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/units"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/views/search"
	"chronik/internal/views/search/query"
)

const (
	searchLimit   = 100
	searchTime    = 20 * time.Second
	searchTimeMax = 10 * time.Minute
)

// getSearch searches the topics that the request names or, if it names none, all non-internal
// topics that the client may read. With trace, the records are in the order of their timestamps.
func getSearch(trace bool) func(*Server) http.HandlerFunc {
	return func(s *Server) http.HandlerFunc {
		return s.inTime(func(w http.ResponseWriter, r *http.Request) {
			c := s.opened(w)
			if c == nil {
				return
			}
			control := http.NewResponseController(w)
			_ = control.SetReadDeadline(time.Time{}) // a read deadline would end the request
			_ = control.SetWriteDeadline(time.Time{})
			v, err := s.search(c, r, trace)
			_ = control.SetWriteDeadline(time.Now().Add(s.answerMax))
			switch {
			case err == nil:
				reply(w, http.StatusOK, v)
			case errors.Is(err, search.ErrBusy):
				w.Header().Set("Retry-After", "1")
				fail(w, http.StatusServiceUnavailable, "%v", err)
			default:
				s.refuseClient(w, r, err)
			}
		})
	}
}

func (s *Server) search(c *Components, r *http.Request, trace bool) (*api.SearchView, error) {
	if c.Search == nil {
		return nil, refuse(http.StatusServiceUnavailable, kafka.ErrCoordinatorLoadInProgress.With("%v", errStarting))
	}
	who, err := s.searcher(r)
	if err != nil {
		return nil, err
	}
	a, err := parseSearch(r.URL.Query(), trace, c.Now())
	if err != nil {
		return nil, err
	}
	without := []string{}
	img := c.Metadata.Image()
	add := func(t *metadata.Topic) {
		a.Topics = append(a.Topics, search.Topic{Name: t.Name, ID: t.ID, Partitions: int32(t.Partitions.Len())})
		if resolved, _ := c.API.Config.Load().ResolveTopic(t.Config); !resolved.Search {
			without = append(without, t.Name)
		}
	}
	names := r.URL.Query()["topic"]
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if err := c.checkAccess(who, acl.Read, acl.Topic, name); err != nil {
			return nil, err
		}
		t, err := findTopic(img, name)
		if err != nil {
			return nil, refuse(http.StatusNotFound, kafka.ErrUnknownTopicOrPartition.With("%v", err))
		}
		add(t)
	}
	if len(names) == 0 {
		for t := range img.Topics() {
			if !strings.HasPrefix(t.Name, "__") && c.API.CheckAccess(who, acl.Read, acl.Topic, t.Name) == nil {
				add(t)
			}
		}
	}
	found, err := c.Search.Search(r.Context(), a)
	if wrong := (*query.Error)(nil); errors.As(err, &wrong) {
		return nil, refuseField("query", "character %d: %s", wrong.Position, wrong.Message)
	}
	if err != nil {
		return nil, err
	}
	if c.API.Authorizer != nil {
		c.hideSchemas(r.Context(), who, found)
	}
	for i, m := range found.Missing {
		if m.Failure && c.API.CheckAccess(who, acl.Describe, acl.Cluster, acl.ClusterName) != nil {
			found.Missing[i].Reason = hiddenFailure
		}
	}
	return searchView(found, without), nil
}

// parseSearch reads the parameters of a search.
func parseSearch(q url.Values, trace bool, now time.Time) (*search.Search, error) {
	a := &search.Search{Query: q.Get("query"), Since: search.NoTime, Until: math.MaxInt64, Limit: searchLimit, Oldest: trace, Time: searchTime}
	for name, values := range q {
		var err error
		value := values[0]
		if len(values) > 1 && name != "topic" {
			return nil, refuseField(name, "it is given %d times", len(values))
		}
		switch name {
		case "query", "topic":
		case "since":
			a.Since, err = api.ParseTime(value, now)
		case "until":
			a.Until, err = api.ParseTime(value, now)
		case "limit":
			if a.Limit, err = strconv.Atoi(value); err != nil || a.Limit < 1 || a.Limit > search.LimitMax {
				return nil, refuseField(name, "want 1 to %d", search.LimitMax)
			}
		case "order":
			if a.Oldest = value == "oldest"; !a.Oldest && value != "newest" {
				return nil, refuseField(name, "want newest or oldest")
			}
		case "timeout":
			if a.Time, err = units.ParseDuration(value); err != nil || a.Time <= 0 || a.Time > searchTimeMax {
				return nil, refuseField(name, "want a duration of at most %v, such as 20s", searchTimeMax)
			}
		default:
			return nil, refuseField(name, "unknown parameter; want query, topic, since, until, limit, order or timeout")
		}
		if err != nil {
			return nil, refuseField(name, "%v", err)
		}
	}
	if a.Since != search.NoTime && a.Since >= a.Until {
		return nil, refuseField("until", "want a time after since")
	}
	if trace && strings.TrimSpace(a.Query) == "" {
		return nil, refuseField("query", "want what to trace, such as key=4711")
	}
	return a, nil
}

func searchView(found *search.Result, without []string) *api.SearchView {
	v := &api.SearchView{Records: []api.FoundRecord{}, More: found.More, Covered: []api.CoveredView{},
		Missing: []api.MissingView{}, WithoutIndex: without, Hints: found.Hints,
		Milliseconds: math.Round(float64(found.Time)/float64(time.Microsecond)) / 1000}
	for i := range found.Records {
		r := &found.Records[i]
		f := api.FoundRecord{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp, ValueSize: r.ValueSize}
		f.Key, f.KeyBase64 = api.Text(r.Key)
		f.Value, f.ValueBase64 = api.Text(r.Value)
		f.KeyDecoded, f.ValueDecoded = string(r.KeyJSON), string(r.ValueJSON)
		for _, h := range r.Headers {
			f.Headers = append(f.Headers, api.HeaderOf(h.Name, h.Value))
		}
		v.Records = append(v.Records, f)
	}
	for _, c := range found.Covered {
		v.Covered = append(v.Covered, api.CoveredView(c))
	}
	for _, m := range found.Missing {
		v.Missing = append(v.Missing, api.MissingView{Topic: m.Topic, Partition: m.Partition, From: m.From, To: m.To, Reason: m.Reason})
	}
	return v
}
