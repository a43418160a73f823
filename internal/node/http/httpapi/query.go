package httpapi

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// queryReader parses the parameters of a request, and keeps the first error.
type queryReader struct {
	url.Values
	err error
}

func (q *queryReader) number(name string, absent, least, most int) int {
	if q.Get(name) == "" {
		return absent
	}
	n, err := strconv.Atoi(q.Get(name))
	if q.err == nil && (err != nil || n < least || n > most) {
		q.err = refuseField(name, "want a number from %d to %d, not %q", least, most, clip(q.Get(name)))
	}
	return n
}

func (q *queryReader) flag(name string, absent bool) bool {
	text := cmp.Or(q.Get(name), strconv.FormatBool(absent))
	if q.err == nil && text != "true" && text != "false" {
		q.err = refuseField(name, "want true or false")
	}
	return text == "true"
}

// knownParameters returns the query of a request, which may have only the given parameters.
func knownParameters(r *http.Request, known ...string) (url.Values, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, refuseField("query", "%v", err)
	}
	for name := range query {
		if !slices.Contains(known, name) {
			return nil, refuseField(name, "unknown parameter; want %s", cmp.Or(strings.Join(known, ", "), "none"))
		}
	}
	return query, nil
}
