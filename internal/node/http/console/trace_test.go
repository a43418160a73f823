package console

import (
	"cmp"
	"fmt"
	"html"
	"math"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// traceOfLog answers as /v1/trace does for one partition: in the order of its offsets.
func traceOfLog(t *testing.T, timestamps []int64) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		bound := func(name string, none int64) int64 {
			if r.FormValue(name) == "" {
				return none
			}
			ms, err := api.ParseTime(r.FormValue(name), time.Time{})
			if err != nil {
				t.Error(err)
			}
			return ms
		}
		since, until := bound("since", math.MinInt64), bound("until", math.MaxInt64)
		limit, _ := strconv.Atoi(r.FormValue("limit"))
		var found api.SearchView
		for offset, ms := range timestamps {
			if since <= ms && ms < until {
				found.Records = append(found.Records, api.FoundRecord{Topic: "t", Offset: kafka.Offset(offset), Timestamp: ms})
			}
		}
		found.More = len(found.Records) > limit
		found.Records = found.Records[:min(limit, len(found.Records))]
		_, _ = w.Write(plainJSON(found))
	}
}

func TestTracePagesAreInTimeOrder(t *testing.T) {
	const base, pagesRead = 1_700_000_000_000, 4
	random := rand.New(rand.NewPCG(1, 2))
	offsetLink := regexp.MustCompile(`record\?offset=(\d+)`)
	nextLink := regexp.MustCompile(`href="([^"]+)" rel="next"`)
	for name, c := range map[string]struct {
		records int
		time    func(offset int64) int64
	}{
		"few":             {250, func(int64) int64 { return base + random.Int64N(50) }},
		"many":            {2500, func(int64) int64 { return base + random.Int64N(5000) }},
		"newest first":    {2500, func(offset int64) int64 { return base - offset }},
		"no timestamps":   {250, func(int64) int64 { return -1 }},
		"seconds":         {250, func(offset int64) int64 { return base/1000 - offset }},
		"one millisecond": {foundMax + 2, func(offset int64) int64 { return base - offset/(foundMax+1) }},
	} {
		var timestamps []int64
		var want, got []int
		for offset := range c.records {
			timestamps = append(timestamps, c.time(int64(offset)))
			want = append(want, offset)
		}
		slices.SortStableFunc(want, func(a, b int) int { return cmp.Compare(timestamps[a], timestamps[b]) })
		s := newSite(t, map[string]any{"GET /v1/trace": traceOfLog(t, timestamps)})
		for page, n := "trace?key=a", 0; page != "" && n < pagesRead; n++ {
			body := s.get(page).want(200).lacks("narrow").Body.String()
			for _, match := range offsetLink.FindAllStringSubmatch(body, -1) {
				offset, _ := strconv.Atoi(match[1])
				got = append(got, offset)
			}
			page = ""
			if next := nextLink.FindStringSubmatch(body); next != nil {
				page = html.UnescapeString(next[1])
			}
		}
		if want = want[:min(len(want), pagesRead*traceRows)]; !slices.Equal(got, want) {
			t.Errorf("%s: offsets %.200s, want %.200s", name, fmt.Sprint(got), fmt.Sprint(want))
		}
	}
	newSite(t, nil).get("trace?key=a&after=x").want(400, "next page")
}

func TestQueryOfKeyWithSchema(t *testing.T) {
	for key, want := range map[string]string{
		`"a b"`:                        `key="a b"`,
		`7`:                            `key=7`,
		`{"string":"a"}`:               `(key=a OR key.string=a)`,
		`{"@type":"K","id":7,"r":"x"}`: `key.id=7 AND key.r=x`,
		`{"id":{"long":7}}`:            `(key.id=7 OR key.id.long=7)`,
		`{}`:                           ``,
	} {
		if got := schemaKeyQuery(key); got != want {
			t.Errorf("%s: %s, want %s", key, got, want)
		}
	}
}
