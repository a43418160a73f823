package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/node/http/api"
)

func queueRoutes() []route {
	return []route{
		{path: "dead-letters", section: "groups", page: deadLettersPage,
			needs: needs{"GET /v1/consumer-groups/{group}", "GET /v1/dead-letters/{group}"}},
		{path: "dead-retry", section: "groups", action: retryLetters, needs: needs{"PATCH /v1/dead-letters/{group}"}},
	}
}

// heldRange is a range of a queue's records that one member has locked.
type heldRange struct {
	api.QueueRange
	Topic     string
	Partition int32
}

// Last returns the offset of the range's last record.
func (h heldRange) Last() int64 { return int64(h.End) - 1 }

// heldMax is the number of ranges that a member's row names.
const heldMax = 3

// addHeld gives a row the ranges that its member holds.
func (m *memberAssignment) addHeld(g *api.GroupView) {
	for _, o := range g.Offsets {
		for i := 0; o.Queue != nil && i < len(o.Queue.Held); i++ {
			if held := o.Queue.Held[i]; held.Lock.Member == m.ID {
				if m.Holds += int64(held.End - held.Offset); len(m.Held) < heldMax {
					m.Held = append(m.Held, heldRange{held, o.Topic, o.Partition})
				} else {
					m.MoreHeld++
				}
			}
		}
	}
}

// letterList is the data of the template "dead-letters".
type letterList struct {
	api.DeadLetters
	Group    string
	Dead     int64
	All      bool   // includes the letters that were sent or skipped
	MayRetry bool   // the visitor can select rows to retry
	SetUp    string // the command that sets a dead-letter topic
	Rows     []letterRow
	Pager    pager
	Decoders []field
	Keep     url.Values // the page's parameters, except the decoders
}

// Done returns the number of listed letters that were retried or skipped.
func (l *letterList) Done() int { return l.Total - l.Pending }

// Difference explains why the list of all letters is not as long as the group's count of dead
// records; "" if it is.
func (l *letterList) Difference() string {
	switch more := int64(l.Total) - l.Dead; {
	case !l.All || more == 0 || more < 0 && l.Uncounted:
		return ""
	case more > 0:
		return "There are more letters than dead records. A reset starts the count anew, and the count leaves out " +
			"topics that were deleted or that you may not describe, and records that are still archiving."
	default:
		return "The list lacks " + counted(-more, "dead record") + ". A record has no letter here if it was deleted before the group " +
			"had finished it, if it was given up before the group had this dead-letter topic, or if its letter has expired."
	}
}

type letterRow struct {
	api.DeadLetter
	Copied recordRow
}

func deadLettersPage(r *request) (*page, error) {
	p, g, err := groupFrame(r, "dead-letters")
	if err != nil {
		return nil, err
	} else if g.Queue == nil {
		return nil, statusError(http.StatusNotFound, "only a share group has dead letters, and this is a %s group", g.Type)
	}
	name := g.ExactName()
	view := &letterList{Group: name, Dead: g.Queue.Dead, All: r.param("all") == "true"}
	path := href(v1("dead-letters", name), "all", view.All, "after", r.param("after"), "limit", pageRows)
	if err := r.get(path, &view.DeadLetters); err != nil {
		return nil, err
	}
	look, err := lookOf(r)
	if err != nil {
		return nil, err
	}
	view.Decoders = look.Fields()[1:]
	view.Keep = paramsOf(r.with("key_decoder", "", "value_decoder", ""))
	for _, l := range view.Letters {
		// Unlike the routes for records, this one indents its JSON.
		l.Record.KeyJSON, l.Record.ValueJSON = plainJSON(l.Record.KeyJSON), plainJSON(l.Record.ValueJSON)
		view.Rows = append(view.Rows, letterRow{l, look.row(&l.Record, false, rowRoom)})
	}
	view.MayRetry = view.Pending > 0 && r.may(href("dead-retry", "group", name))
	view.SetUp = commandOn("group config", name, "-c", config.DeadLetterTopicKey+"=TOPIC")
	noun := "pending letter"
	if view.All {
		noun = "letter"
	}
	if view.Pager = r.pagerAfter(view.Next, counted(view.Total, noun)); view.Uncounted {
		view.Pager.Summary = "more than " + view.Pager.Summary
	}
	if p.Data, p.Command = view, commandOn("queue dead", name); view.All {
		p.Command = commandOn("queue dead", name, "--all")
	}
	return p, nil
}

// retryLetters is the action that retries or skips dead letters. The parameter "do" is "all", or
// else "retry" or "skip" for the letters that the parameters "letter" name.
func retryLetters(r *request) (*form, error) {
	name, do, chosen := r.param("group"), r.param("do"), r.URL.Query()["letter"]
	if do != "all" && (len(chosen) == 0 || do != "retry" && do != "skip") {
		return nil, statusError(http.StatusBadRequest, "no letter is selected: go back, and select some")
	}
	f := &form{
		Title: "Retry dead letters", Verb: "Send the records again",
		Crumbs: groupCrumbs(name), Back: href("dead-letters", "group", name),
	}
	c := change{
		Will: "The group will deliver the records again, with a fresh count of attempts.",
		Did:  "The records are in the queue again.", Next: anchor{Label: "Show the dead letters", URL: f.Back},
	}
	var body api.LetterSelection
	var flags []string
	if do != "all" {
		body.Only, flags = chosen, []string{"--only=" + strings.Join(chosen, ",")}
	}
	if do == "skip" {
		body.Skip, flags = chosen, append(flags, "--skip="+strings.Join(chosen, ","))
		f.Title, f.Verb, f.Danger = "Skip dead letters", "Skip the letters", true
		c.Will, c.Did = "No retry will ever send these letters. They stay in the dead-letter topic.", "The letters were skipped."
	}
	if body.AllGroups = r.param("all_groups") == "true"; body.AllGroups {
		flags = append(flags, "--all-groups")
	}
	withCopies := r.URL.Query()
	withCopies.Set("all_groups", "true")
	result := &retried{WithCopies: "dead-retry?" + withCopies.Encode()}
	c.Command = commandOn("queue retry", name, flags...)
	c.Result = result
	c.Details = "dead-retry"
	c.Outcome = func(dryRun bool) *outcome { return retryOutcome(result.Retry, do == "skip", dryRun) }
	c.Previewed = map[string]string{}
	c.Run = func(dryRun bool) error { return result.run(r, body, dryRun, c.Previewed) }
	f.Change = func() (change, error) { return c, nil }
	return f, nil
}

// retryOutcome judges a retry, or with skip a request that only skips letters.
func retryOutcome(v *api.RetryView, skip, dryRun bool) *outcome {
	switch {
	case v.Sent+v.Skipped == 0 && v.Pending > 0:
		return unchanged(dryRun, "No record can be sent, so the letters stay pending.")
	case v.Sent+v.Skipped == 0:
		return unchanged(dryRun, "No letter is pending.")
	case skip, v.Skipped+v.Pending == 0:
		return nil
	}
	o := &outcome{Tone: "warn", Headline: "Partly done.", Text: "Only some of the records are in the queue again."}
	switch {
	case dryRun && v.Sent == 0:
		o.Headline, o.Text = "Dry run: no record would be sent.", "Letters would only be skipped, for good."
	case dryRun:
		o.Headline, o.Text = "Dry run: nothing has changed yet.", "The group will get only some of the records."
	case v.Sent == 0:
		o.Headline, o.Text = "No record was sent.", "Letters were only skipped."
	}
	return o
}

// retried is the data of the template "dead-retry".
type retried struct {
	api.ResultView
	WithCopies string // the URL of the same action with all_groups
}

// run sends the request of retryLetters. Letters that have to stay pending do not stop the others
// if the dry run has shown them.
func (v *retried) run(r *request, body api.LetterSelection, dryRun bool, previewed map[string]string) error {
	// Letters that have arrived since the dry run stay pending.
	if !dryRun && (json.Unmarshal([]byte(r.PostForm.Get("ends")), &body.Ends) != nil || body.Ends == nil) {
		return statusError(http.StatusBadRequest, "nothing was changed: preview the change first")
	}
	body.Partial = r.PostForm.Get("partial") == "true"
	path := href(v1("dead-letters", r.param("group")), "dry_run", dryRun)
	err := r.send(http.MethodPatch, path, body, &v.ResultView)
	if dryRun && api.Status(err) == http.StatusConflict {
		body.Partial = true
		err = r.send(http.MethodPatch, path, body, &v.ResultView)
	}
	if err != nil {
		return err
	}
	ends, err := json.Marshal(v.Retry.Ends)
	previewed["ends"] = string(ends)
	previewed["partial"] = strconv.FormatBool(body.Partial)
	return err
}

// queueSkip is the data of the template "queue-skip".
type queueSkip struct {
	api.ResultView
	Place recordPlace
}

// skipInQueue is the action that makes a queue give up one record.
func skipInQueue(r *request, name string, place recordPlace) *form {
	result := &queueSkip{Place: place}
	c := change{
		Command: command("queue", "skip", name, place.String()), Result: result, Details: "queue-skip",
		Will: "The group will give this record up. Its members keep running, and no other record is affected.",
		Did:  "The group has given the record up.", Next: anchor{Label: "Show the group", URL: href("group", "group", name)},
		Outcome: func(dryRun bool) *outcome {
			if result.Skipped == nil || !result.Skipped.DeadLettersFail {
				return nil
			}
			return doneBut(dryRun, "Not finished.", "The group gives the record up, but cannot write its dead letter.")
		},
		Run: func(dryRun bool) error {
			return r.send(http.MethodPatch, href(v1("queues", name), "dry_run", dryRun), api.QueueChange{Skip: place.String()}, &result.ResultView)
		},
	}
	if strings.HasPrefix(name, "-") || strings.HasPrefix(place.Topic, "-") {
		c.Command = command("queue", "skip", "--", name, place.String())
	}
	return &form{
		Title: "Skip a record", Verb: "Skip the record", Danger: true, Crumbs: groupCrumbs(name), Back: c.Next.URL,
		Intro:  fmt.Sprintf("A skip makes the queue give up %v.", place),
		Change: func() (change, error) { return c, nil },
	}
}
