package console

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/node/http/api"
)

func eraseRoutes() []route {
	return []route{
		{path: "erase", section: "trace", action: eraseRecords, needs: needs{"POST /v1/erasures"}},
		{path: "erasures", section: "trace", page: erasuresPage, needs: needs{"GET /v1/erasures"}},
	}
}

// eraseTimeout is the time limit of a search, which a browser waits for. The command has a longer
// one.
const eraseTimeout = "5m"

// eraseOffer fills the form of an erasure from a trace. A form posts it, so that no further URL has
// the selectors.
type eraseOffer struct{ Keys, KeyDecoder, Fields, Records string }

// plainEquality matches a query that is also a selector.
var plainEquality = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([\pL_][\pL\pN_.-]*)=([^\s()"]+)$`)
})

// offerErasure returns the selector that a trace has asked for. An erasure takes no other query and
// no times, so for those it selects the records that the page shows.
func offerErasure(key, query string, timed bool, l *recordList) *eraseOffer {
	equality := plainEquality().FindStringSubmatch(query)
	switch {
	case timed, strings.ContainsAny(key, "\r\n"):
	case query == "":
		return &eraseOffer{Keys: key, KeyDecoder: string(l.Look.Key)}
	case key != "", equality == nil, strings.EqualFold(equality[1], "partition"):
	case strings.EqualFold(equality[1], "key"):
		return &eraseOffer{Keys: equality[2], KeyDecoder: string(l.Look.Key)}
	default:
		return &eraseOffer{Fields: query}
	}
	if len(l.Rows) == 0 {
		return nil
	}
	var places []string
	for _, row := range l.Rows {
		places = append(places, fmt.Sprintf("%s/%d@%d", row.Topic, row.Partition, row.Offset))
	}
	return &eraseOffer{Records: strings.Join(places, "\n")}
}

// selectorLines returns the lines of a field that are not empty. Spaces count, since selectors are
// exact.
func selectorLines(text string) []string {
	return strings.FieldsFunc(text, func(c rune) bool { return c == '\r' || c == '\n' })
}

func eraseRecords(r *request) (*form, error) {
	return &form{
		Title: "Erase records", Verb: "Erase for good", Danger: true, Back: "trace",
		Intro: "Remove the records that have one of these keys, fields or positions " +
			"from all topics, backups and tables.",
		Crumbs: []anchor{{Label: "Trace", URL: "trace"}},
		Fields: []field{
			{Name: "keys", Label: "Keys", Kind: "textarea", Placeholder: "c42", Help: "One exact key on each line."},
			{Name: "key_decoder", Label: "Type of the keys", Placeholder: "auto", Help: "Such as hex or int64."},
			{
				Name: "fields", Label: "Fields", Kind: "textarea", Placeholder: "customer.id=c42",
				Help: "One NAME=VALUE on each line.",
			},
			{Name: "records", Label: "Records", Kind: "textarea", Placeholder: "signups/0@17"},
			{Name: "topics", Label: "Topics", Placeholder: "all", Help: "Where to look for the keys and fields."},
		},
		Change: func() (change, error) { return erasure(r), nil },
	}, nil
}

func erasure(r *request) change {
	body := api.NewErasure{
		Keys: selectorLines(r.param("keys")), KeyDecoder: r.param("key_decoder"),
		Fields: selectorLines(r.param("fields")), Records: words(r.param("records")),
		Topics: words(r.param("topics")), Timeout: eraseTimeout,
	}
	result := new(erasureResult)
	previewed := map[string]string{}
	return change{
		Result: result, Previewed: previewed, Details: "erase-details", Command: eraseCommand(&body),
		Will: "These records will be erased. That cannot be undone.",
		Did:  "The erasure has started. Its receipt says when it is complete.",
		Next: anchor{Label: "Show the receipts", URL: "erasures"},
		Run: func(dryRun bool) error {
			if !dryRun {
				body.Digest = r.param("digest")
			}
			err := r.send(http.MethodPost, href(v1("erasures"), "dry_run", dryRun), body, &result.ErasurePlan)
			previewed["digest"] = result.Digest
			return err
		},
		Shown: func() any { return result.Digest },
		Outcome: func(dryRun bool) *outcome {
			if !result.GetsReceipt {
				return unchanged(dryRun, "there is "+result.Nothing())
			}
			if result.Records == 0 && dryRun {
				text := "there is " + result.Nothing()
				return &outcome{Tone: "warn", Headline: "Dry run: no record matches.", Text: text}
			}
			if len(result.NotSearched) > 0 {
				return doneBut(dryRun, "The erasure has started.",
					"not everything was searched, so records may be left")
			}
			return nil
		},
	}
}

func eraseCommand(body *api.NewErasure) string {
	args := []string{"erase"}
	add := func(flag string, values ...string) {
		for _, value := range values {
			args = append(args, flag, value)
		}
	}
	add("--key", body.Keys...)
	if body.KeyDecoder != "" {
		add("--key-decoder", body.KeyDecoder)
	}
	add("--field", body.Fields...)
	add("--record", body.Records...)
	add("--topic", body.Topics...)
	return command(args...)
}

// erasureResult is the data of the template "erase-details".
type erasureResult struct{ api.ErasurePlan }

// sample is a record in the preview of an erasure.
type sample struct{ Place, Key, Value string }

// Samples returns the samples of a topic as text.
func (*erasureResult) Samples(t api.PlannedTopic) []sample {
	text := func(decoded string, plain *string, encoded string) string {
		switch {
		case decoded != "":
			return decoded
		case plain != nil:
			return *plain
		case encoded != "":
			return fmt.Sprintf("% x", api.Bytes(nil, encoded))
		}
		return "null"
	}
	return lists.Map(t.Samples, func(r api.FoundRecord) sample {
		return sample{
			Place: fmt.Sprintf("%s/%d@%d", r.Topic, r.Partition, r.Offset),
			Key:   human.Abridged(text(r.KeyDecoded, r.Key, r.KeyBase64), 60),
			Value: human.Abridged(text(r.ValueDecoded, r.Value, r.ValueBase64), 200),
		}
	})
}

func erasuresPage(r *request) (*page, error) {
	var view struct {
		api.ErasuresView
		Pager pager
	}
	if err := r.get(href(v1("erasures"), "before", r.param("before"), "limit", 20), &view.ErasuresView); err != nil {
		return nil, err
	}
	if view.Next > 0 {
		view.Pager.Next = r.with("before", view.Next)
	}
	if r.param("before") != "" {
		view.Pager.First = r.with("before", "")
	}
	return &page{
		Title: "Erasures", Subtitle: "The receipts, the newest first.", Template: "erasures", Data: view,
		Crumbs: []anchor{{Label: "Trace", URL: "trace"}}, Command: command("erasures"),
	}, nil
}
