package recordapi

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/record"
	"chronik/internal/base/record/decoder"
	"chronik/internal/base/units"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/subjectapi"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/metrics"
	"chronik/internal/views/search"
)

const (
	searchLimit   = 100
	searchTime    = 20 * time.Second
	searchTimeMax = 10 * time.Minute
)

// search searches the topics that the request names or, if it names none, all non-internal topics
// that the client may read. With trace, the records are in the order of their timestamps.
func (a *API) search(r *web.Request, trace bool) (any, error) {
	r.ClearDeadlines()
	s, err := parseSearch(r.URL.Query(), trace, a.Now())
	if err != nil {
		return nil, err
	}
	without := []string{}
	img := a.Metadata.Image()
	add := func(t *metadata.Topic) {
		s.Topics = append(s.Topics, search.Topic{Name: t.Name, ID: t.ID, Partitions: int32(t.Partitions.Len())})
		if resolved, _ := a.Kafka.Config.Load().ResolveTopic(t.Config); !resolved.Search {
			without = append(without, t.Name)
		}
	}
	names := r.URL.Query()["topic"]
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if err := r.Client.Require(acl.Read, acl.Topic, name); err != nil {
			return nil, err
		}
		t, err := web.FindTopic(img, name)
		if err != nil {
			return nil, err
		}
		add(t)
	}
	if len(names) == 0 {
		for t := range img.Topics() {
			if !strings.HasPrefix(t.Name, "__") && r.Client.May(acl.Read, acl.Topic, t.Name) {
				add(t)
			}
		}
	}
	found, err := a.Search.Search(r.Context(), s)
	if errors.Is(err, search.ErrCursor) {
		return nil, web.RefuseField("cursor", "%v", err)
	}
	if err != nil {
		return nil, searchFailure(r, err)
	}
	if a.Kafka.Authorizer != nil {
		a.hideSchemas(r.Context(), r.Client, found)
	}
	for i := range found.Missing {
		hideFailure(r.Client, &found.Missing[i])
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
			return nil, web.RefuseField(name, "it is given %d times", len(values))
		}
		switch name {
		case "query", "topic":
		case "cursor":
			a.Cursor = value
		case "since":
			a.Since, err = api.ParseTimestamp(value, now)
		case "until":
			a.Until, err = api.ParseTimestamp(value, now)
		case "key_decoder":
			a.Decoders.Key, err = decoder.Parse(value)
		case "value_decoder":
			a.Decoders.Value, err = decoder.Parse(value)
		case "limit":
			if a.Limit, err = strconv.Atoi(value); err != nil || a.Limit < 1 || a.Limit > search.LimitMax {
				return nil, web.RefuseField(name, "want 1 to %d", search.LimitMax)
			}
		case "order":
			if a.Oldest = value == "oldest"; !a.Oldest && value != "newest" {
				return nil, web.RefuseField(name, "want newest or oldest")
			}
		case "timeout":
			if a.Time, err = units.ParseDuration(value); err != nil || a.Time <= 0 || a.Time > searchTimeMax {
				return nil, web.RefuseField(name, "want a duration of at most %v, such as 20s", searchTimeMax)
			}
		default:
			return nil, web.RefuseField(name, "unknown parameter; want query, topic, since, until, limit, order, "+
				"cursor, timeout, key_decoder or value_decoder")
		}
		if err != nil {
			return nil, web.RefuseField(name, "%v", err)
		}
	}
	if a.Since != search.NoTime && a.Since >= a.Until {
		return nil, web.RefuseField("until", "want a time after since")
	}
	if trace && strings.TrimSpace(a.Query) == "" {
		return nil, web.RefuseField("query", "want what to trace, such as key=4711")
	}
	return a, nil
}

func searchView(found *search.Result, without []string) *api.SearchView {
	v := &api.SearchView{Records: []api.FoundRecord{}, More: found.More, Next: found.Next, Covered: []api.CoveredView{},
		Missing: []api.MissingView{}, WithoutIndex: without, Hints: found.Hints, Undecodable: found.Undecodable,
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

// hideSchemas removes the JSON of keys and values whose schema the client could not read from the
// registry. A record can name any ID, so the writer of one topic would otherwise get the fields of
// all schemas.
func (a *API) hideSchemas(ctx context.Context, who web.Client, found *search.Result) {
	sees := subjectapi.Sees(who)
	type use struct {
		subject string
		id      serde.ID
	}
	visible, hint := map[use]bool{}, ""
	var failure error // after the first failure, do not wait for the registry again
	for i := range found.Records {
		r := &found.Records[i]
		for part, text := range [...]*[]byte{serde.Key: &r.KeyJSON, serde.Value: &r.ValueJSON} {
			if *text == nil {
				continue
			}
			u := use{serde.Part(part).Subject(r.Topic), schemaID(r, serde.Part(part))}
			if _, known := visible[u]; !known && failure == nil {
				visible[u], failure = a.Schemas.Visible(ctx, u.subject, u.id, sees)
			}
			if !visible[u] {
				*text = nil
				hint = fmt.Sprintf("records with schema %v are not decoded: that needs the permission DESCRIBE "+
					"for a subject with the schema", u.id)
			}
		}
	}
	if failure != nil {
		hint = fmt.Sprintf("some records are not decoded: %v", failure)
	}
	if hint != "" {
		found.Hints = append(found.Hints, hint)
	}
}

func schemaID(r *search.Record, part serde.Part) serde.ID {
	framed := record.Record{Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		framed.Headers = append(framed.Headers, record.Header{Key: string(h.Name), Value: h.Value})
	}
	f, _ := serde.Unframe(&framed, part)
	return f.ID
}

func (a *API) collect(out metrics.Samples) {
	s := a.Search.Stats()
	out.Counter("chronik_searches_total", "Searches and traces that this node received.", s.Searches)
	out.Gauge("chronik_searches_running", "Searches that this node received and has not completed.", s.Running)
	out.Gauge("chronik_search_unindexed_records",
		"Records of partitions led by this node that are not indexed yet. Searches find them by scanning.", s.Unindexed)
	out.Counter("chronik_search_indexed_records_total", "Records added to the search index.", s.Records)
	out.Counter("chronik_search_indexed_bytes_total", "Bytes of record batches added to the search index.", s.Bytes)
	out.Gauge("chronik_search_index_bytes", "Size of the search index on this node's disk, updated every minute.", s.Size)
	out.Counter("chronik_search_files_damaged_total", "Damaged files of the search index, which were deleted and are rebuilt.", s.Damaged)
}
