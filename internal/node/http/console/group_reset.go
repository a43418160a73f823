package console

import (
	"crypto/rand"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

func resetGroup(r *request) (*form, error) {
	name := r.param("group")
	f := &form{
		Title: "Reset offsets", Verb: "Reset offsets", Danger: true,
		Intro:  "Choose where the group continues to read. Stop its consumers, or move it while it runs.",
		Crumbs: groupCrumbs(name), Back: href("group", "group", name),
		Fields: []field{
			{Name: "position", Label: "Continue from", Kind: "select", Value: "start", Options: []option{
				{"start", "The start: read everything again"}, {"end", "The end: skip everything"}, {"time", "A time"},
				{"offset", "An offset"}, {"last", "A number of offsets before the end"},
			}},
			{Name: "value", Kind: "time", Label: "Time, offset or number",
				Help: "A time is a duration before now (2h, 7d), a time such as 2026-12-24T08:00:00Z, " +
					"or milliseconds since 1970."},
			{Name: "topics", Label: "Topics or partitions", Placeholder: "All with committed offsets",
				Help: "TOPIC or TOPIC/PARTITION, separated by commas."},
			{Name: "running", Kind: "checkbox", Label: "Move the group while it runs",
				Help: "Its members commit, hand back the partitions, and get them again at the new offsets."},
			uncommittedField(), forceField(),
		},
	}
	f.Change = func() (change, error) { return resetChange(r, name) }
	return f, nil
}

// resetPosition returns the position of the form as `chronik group reset-offsets --to` takes it.
func resetPosition(r *request) (string, error) {
	kind, value := r.param("position"), r.param("value")
	switch p, err := api.ParsePosition(value, time.Now()); {
	case !slices.Contains([]string{"start", "end", "time", "offset", "last"}, kind):
		return "", badField("position", "choose a position")
	case (kind == "start" || kind == "end") && value != "":
		return "", badField("value", "the %s needs no value: remove %s, or choose what it means", kind, value)
	case kind == "start" || kind == "end":
		return kind, nil
	case kind == "time":
		value = r.when("value")
		if _, err := api.ParseTime(value, time.Now()); err != nil {
			return "", badField("value", "%v", err)
		}
		return "@" + commandTime(value), nil
	case kind == "offset" && (err != nil || p.Kind != api.AtOffset):
		return "", badField("value", "want an offset")
	case kind == "offset":
		return strconv.FormatInt(p.N, 10), nil
	case err != nil || p.Kind != api.AtOffset || p.N < 1:
		return "", badField("value", "want a number of at least 1")
	default:
		return strconv.FormatInt(-p.N, 10), nil
	}
}

// resetDetails is the data of the template "group-reset".
type resetDetails struct {
	*api.ResetView
	Rows      []api.PartitionReset // the partitions that are shown
	More      int                  // the number of partitions that are not shown
	Unchanged int                  // the number of partitions whose offset stays
	Notes     []string
	GivesUp   string // see api.ResetView.GivesUp
}

// resetRowsMax is the number of partitions that a reset shows.
const resetRowsMax = 200

func resetChange(r *request, group string) (change, error) {
	to, err := resetPosition(r)
	body := api.OffsetsChange{
		To: to, Running: r.param("running") == "true",
		Uncommitted: r.param("uncommitted"), Force: r.param("force") == "true",
	}
	body.Topics = words(r.param("topics"))
	return resetTo(r, group, body, new(resetDetails)), err
}

// resetTo returns the change for a body with a position. It fills details.
func resetTo(r *request, group string, body api.OffsetsChange, details *resetDetails) change {
	flags := []string{"--to=" + body.To} // with "=", because -N looks like a flag
	for _, topic := range body.Topics {
		flags = append(flags, "--topic="+topic)
	}
	if body.Running {
		flags = append(flags, "--running")
	}
	body.WithUnread = body.Running // the dry run shows these records, and the visitor confirms it
	flags = append(flags, moveFlags(body.Uncommitted, body.Force)...)
	previewed := map[string]string{}
	var judged *outcome
	run := func(dryRun bool) error {
		path := v1("offsets", group)
		if dryRun {
			path = href(path, "dry_run", true)
		} else {
			// Positions such as "the end" or "2h" have moved since the dry run, so use the exact
			// offsets that the dry run showed.
			body = api.OffsetsChange{}
			if json.Unmarshal([]byte(r.PostForm.Get("previewed")), &body) != nil {
				return statusError(http.StatusBadRequest, "nothing was changed: preview the change first")
			}
		}
		var result api.ResultView
		if err := sendReset(r, path, body, &result); err != nil {
			return err
		}
		*details = newResetDetails(result.Reset)
		details.Notes = result.Notes
		details.GivesUp = result.Reset.GivesUp()
		if result.Move != nil {
			details.Notes = append(details.Notes, result.Move.Effects(dryRun)...)
		}
		judged = moveOutcome(result.Move, dryRun)
		if result.Refused {
			judged, details.Notes = wouldBeRefused(result.Notes[0]), result.Notes[1:]
		}
		exact, err := json.Marshal(exactOffsets(body, result.Reset))
		previewed["previewed"] = string(exact)
		return err
	}
	return change{
		Run: run, Result: details, Previewed: previewed, Details: "group-reset",
		Outcome: func(bool) *outcome { return judged },
		Command: commandOn("group reset-offsets", group, flags...),
		Will:    "The group will continue at exactly these offsets.", Did: "The group continues at these offsets.",
		Next: anchor{Label: "Show the group", URL: href("group", "group", group)},
	}
}

func sendReset(r *request, path string, body api.OffsetsChange, result *api.ResultView) error {
	if !body.Running {
		return r.send(http.MethodPatch, path, body, result)
	}
	body.MoveID = rand.Text()
	return r.sendMove(path, body, result)
}

func newResetDetails(v *api.ResetView) resetDetails {
	d := resetDetails{ResetView: v}
	var unchanged []api.PartitionReset
	for _, p := range v.Partitions {
		if p.From == p.To && p.ReadAgain == 0 { // a share group may have finished later records
			unchanged = append(unchanged, p)
		} else {
			d.Rows = append(d.Rows, p)
		}
	}
	d.Rows = append(d.Rows, unchanged...)[:min(len(v.Partitions), resetRowsMax)]
	d.More, d.Unchanged = len(v.Partitions)-len(d.Rows), len(unchanged)
	return d
}

// exactOffsets returns the change that does what the dry run of asked has shown.
func exactOffsets(asked api.OffsetsChange, v *api.ResetView) api.OffsetsChange {
	exact := api.OffsetsChange{
		Offsets: map[string]map[string]kafka.Offset{},
		Running: asked.Running, Uncommitted: asked.Uncommitted, Force: asked.Force,
	}
	if !asked.Running { // a running group commits all the time
		exact.Basis = v.Basis
	}
	for _, p := range v.Partitions {
		if exact.Offsets[p.Topic] == nil {
			exact.Offsets[p.Topic] = map[string]kafka.Offset{}
		}
		exact.Offsets[p.Topic][strconv.Itoa(int(p.Partition))] = p.To
	}
	return exact
}
