package recordapi

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/views/search"
)

// latest responds with the current value of a key, or with a page of all keys.
func (q *exactRequest) latest() error {
	if q.params.Has("key") {
		return q.latestOfKey()
	}
	if q.params.Has("all_encodings") {
		return web.RefuseField("all_encodings", "it needs a key")
	}
	from, err := base64.RawURLEncoding.DecodeString(q.params.Get("cursor"))
	if err != nil {
		return web.RefuseField("cursor", "want the field next of the previous page")
	}
	keys := search.Keys{From: from, Deleted: q.params.Flag("deleted", false)}
	if q.params.Err != nil {
		return q.params.Err
	}
	var records []search.Record
	page, err := q.Search.List(q.Context(), q.ask, keys, func(portion []search.Record) error {
		records = append(records, portion...)
		return nil
	})
	if err != nil {
		return err
	}
	search.SortByKey(records)
	v := q.latestView(records, page.Hints)
	v.More = page.Next != nil
	v.Next = base64.RawURLEncoding.EncodeToString(page.Next)
	return q.replyJSON(v)
}

func (q *exactRequest) latestOfKey() error {
	for _, name := range []string{"deleted", "cursor", "limit"} {
		if q.params.Has(name) {
			return web.RefuseField(name, "it applies only without a key")
		}
	}
	key, err := search.ParseKey(q.params.Get("key"), q.ask.Decoders.Key)
	if err != nil {
		return web.RefuseField("key", "%v", err)
	}
	allEncodings := q.params.Flag("all_encodings", false)
	if q.params.Err != nil {
		return q.params.Err
	}
	start := q.Now()
	found, err := q.Search.Get(q.Context(), q.ask, key, allEncodings)
	if err != nil {
		return err
	}
	v := q.latestView(found.Records, append(found.Hints, spreadHints(found.Records)...))
	if resolved, _ := q.Kafka.Config.Load().ResolveTopic(q.topic.Config); !resolved.Search && q.Now().Sub(start) > time.Second {
		v.Hints = append(v.Hints, "the topic setting chronik.search=true adds an index, which finds keys faster")
	}
	switch {
	case len(found.Records) == 0:
		v.State = api.KeyAbsent
	case found.Records[0].Value == nil:
		v.State = api.KeyDeleted
	default:
		v.State = api.KeyPresent
	}
	return q.replyJSON(v)
}

// spreadHints returns a hint if the last records of a key are in several partitions.
func spreadHints(records []search.Record) []string {
	const namedMax = 20
	if !slices.ContainsFunc(records, func(r search.Record) bool { return r.Partition != records[0].Partition }) {
		return nil
	}
	var places []string
	for _, r := range records[:min(len(records), namedMax)] {
		place := fmt.Sprint(r.Partition)
		if r.Value == nil {
			place += " (deleted)"
		}
		places = append(places, place)
	}
	if len(records) > namedMax {
		places = append(places, fmt.Sprintf("and %d more", len(records)-namedMax))
	}
	return []string{"the key is in several partitions, the newest first: " + strings.Join(places, ", ")}
}

func (q *exactRequest) latestView(records []search.Record, hints []string) api.LatestView {
	found := &search.Result{Records: records, Hints: hints}
	if q.Kafka.Authorizer != nil {
		q.hideSchemas(q.Context(), q.Client, found)
	}
	return api.LatestView{Records: searchView(found, nil).Records, Hints: found.Hints}
}

// exportLatest streams the latest records of all keys. Pages would read the topic once for each.
func (q *exactRequest) exportLatest() error {
	keys := search.Keys{All: true, Deleted: q.params.Flag("deleted", false)}
	if q.params.Err != nil {
		return q.params.Err
	}
	q.ask.Time = searchTimeMax
	begun := false
	var line bytes.Buffer
	send := func(v api.LatestView) error {
		begun = true
		q.begin(jsonLinesType)
		defer q.ClearDeadlines() // the next pass may take long
		mustEncode(&line, v)
		if _, err := line.WriteTo(q.W); err != nil {
			return err
		}
		return http.NewResponseController(q.W).Flush()
	}
	end, err := q.Search.List(q.Context(), q.ask, keys, func(portion []search.Record) error {
		v := q.latestView(portion, nil)
		v.More = true
		return send(v)
	})
	if err == nil {
		err = send(q.latestView(nil, end.Hints))
	}
	if err == nil || !begun {
		return err
	}
	last := q.latestView(nil, nil)
	last.Error = q.cause(q.Context(), searchFailure(q.Request, err)).Error()
	_ = send(last) // the broken connection also tells the client
	panic(contain.ErrAbort)
}
