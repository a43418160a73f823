package recordapi

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/lists"
	"chronik/internal/base/units"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/subjectapi"
	"chronik/internal/node/http/web"
	"chronik/internal/views/search"
	"chronik/internal/views/search/query"
)

// The parameters of the routes that search one topic for an exact result.
const (
	CountParameters        = "query since until group_by interval limit timeout key_decoder value_decoder"
	LatestParameters       = "key all_encodings deleted cursor limit timeout key_decoder value_decoder"
	LatestExportParameters = "deleted key_decoder value_decoder"
)

// ownParameters are those that /v1/search does not have.
var ownParameters = []string{"group_by", "interval", "key", "all_encodings", "deleted", "cursor"}

// exactRequest is an accepted request for a count or for latest values.
type exactRequest struct {
	*recordsRequest
	ask    *search.Search
	params web.Query
}

// exact is like read, for the routes with an exactRequest.
func (a *API) exact(pattern string, pool web.Pool, parameters string, serve func(*exactRequest) error) web.Route {
	return web.Route{Pattern: pattern, Access: web.KafkaLogin, Purpose: web.ReadingRecords, Pool: pool,
		Needs: []web.Need{web.OnTopic(acl.Read)},
		Handle: func(r *web.Request) (any, error) {
			r.ClearDeadlines()
			q, err := a.acceptExact(r, parameters)
			if err != nil {
				return nil, err
			}
			return nil, searchFailure(r, serve(q))
		}}
}

func (a *API) acceptExact(r *web.Request, parameters string) (*exactRequest, error) {
	t, err := a.readable(r.Context(), r.Client, r.PathValue("topic"))
	if err != nil {
		return nil, readFailure(err)
	}
	params, err := r.KnownParameters(strings.Fields(parameters)...)
	if err != nil {
		return nil, err
	}
	common := url.Values{}
	for name, values := range params {
		if len(values) > 1 {
			return nil, web.RefuseField(name, "it is given %d times", len(values))
		}
		if !slices.Contains(ownParameters, name) {
			common[name] = values
		}
	}
	ask, err := parseSearch(common, false, a.Now())
	if err != nil {
		return nil, err
	}
	ask.Topics = []search.Topic{{Name: t.Name, ID: t.ID, Partitions: int32(t.Partitions.Len())}}
	r.While(func() bool { return r.Client.May(acl.Read, acl.Topic, t.Name) })
	return &exactRequest{&recordsRequest{API: a, Request: r, topic: t}, ask, web.Query{Values: params}}, nil
}

// searchFailure returns the refusal for an error of package search; nil for nil.
func searchFailure(r *web.Request, err error) error {
	if wrong, ok := errors.AsType[*query.Error](err); ok {
		return web.RefuseField("query", "character %d: %s", wrong.Position, wrong.Message)
	}
	if incomplete, ok := errors.AsType[*search.IncompleteError](err); ok {
		hideFailure(r.Client, &incomplete.Missing)
		return web.Errorf(http.StatusGatewayTimeout, "%v", incomplete)
	}
	if errors.Is(err, search.ErrIntervals) {
		return web.RefuseField("interval", "%v", err)
	}
	if errors.Is(err, search.ErrBusy) || errors.Is(err, search.ErrChanging) {
		r.W.Header().Set("Retry-After", "1")
		return web.Errorf(http.StatusServiceUnavailable, "%v", err)
	}
	return err
}

func hideFailure(who web.Client, m *search.Missing) {
	if m.Failure && !who.May(acl.Describe, acl.Cluster, acl.ClusterName) {
		m.Reason = web.HiddenFailure
	}
}

func (q *exactRequest) count() (err error) {
	groupBy := q.params.Get("group_by")
	if q.params.Has("group_by") {
		if _, err := query.ParseField(groupBy); err != nil {
			return web.RefuseField("group_by", "%v", err)
		}
	}
	var interval time.Duration
	if q.params.Has("interval") {
		interval, err = units.ParseDuration(q.params.Get("interval"))
		if err != nil || interval <= 0 || interval%time.Millisecond != 0 {
			return web.RefuseField("interval", "want a duration such as 10s, 1h or 1d")
		}
	}
	counts, err := q.Search.Count(q.Context(), q.ask, groupBy, interval)
	if err != nil {
		return err
	}
	if err := q.requireSchemas(counts.Schemas); err != nil {
		return err
	}
	v := api.CountView{
		Count: counts.Records, Histogram: api.CountHistogram(counts.Histogram), Hints: counts.Hints,
		Milliseconds: float64(counts.Time.Microseconds()) / 1000, Undecodable: counts.Undecodable,
	}
	if groups := lists.Map(counts.Groups, groupView); groupBy != "" {
		v.Groups = groups
		v.GroupCount = counts.Distinct
		v.More = counts.Distinct > int64(len(groups))
	} else if len(groups) > 0 {
		v.Intervals = groups[0].Intervals
	}
	return q.replyJSON(v)
}

func groupView(g search.Group) api.CountGroup {
	v := api.CountGroup{Cut: g.Cut, Count: g.Count}
	v.Value, v.ValueBase64 = api.Text(g.Value)
	v.Intervals = lists.Map(g.Intervals, func(i search.Interval) api.CountInterval { return api.CountInterval(i) })
	return v
}

// requireSchemas refuses groups whose values come from a schema that the client may not read; see
// hideSchemas.
func (q *exactRequest) requireSchemas(uses []search.SchemaUse) error {
	if q.Kafka.Authorizer == nil {
		return nil
	}
	for _, u := range uses {
		visible, err := q.Schemas.Visible(q.Context(), u.Part.Subject(q.topic.Name), u.ID, subjectapi.Sees(q.Client))
		if err != nil {
			return readFailure(err)
		}
		if !visible {
			return web.Errorf(http.StatusForbidden,
				"grouping records with schema %v needs the permission DESCRIBE for a subject with the schema", u.ID)
		}
	}
	return nil
}
