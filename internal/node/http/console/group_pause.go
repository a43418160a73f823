package console

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/units"
	"chronik/internal/node/http/api"
)

// pauseButton returns the button that pauses or resumes a group, unless neither can work.
func pauseButton(g *api.GroupView) []anchor {
	switch {
	case g.Pause != nil:
		return []anchor{{Label: "Resume", URL: href("group-resume", "group", g.ExactName())}}
	case g.Type == "streams" || g.RetriesOf != "":
		return nil
	}
	return []anchor{{Label: "Pause", URL: href("group-pause", "group", g.ExactName())}}
}

func uncommittedField() field {
	return field{
		Name: "uncommitted", Kind: "select", Label: "Partitions with records, but no committed offset",
		Options: []option{
			{"", "Ask if there are any"}, {"start", "Continue at their start"}, {"end", "Continue at their end"},
		},
	}
}

func forceField() field {
	return field{
		Name: "force", Kind: "checkbox", Label: "Remove members that do not respond",
		Help: "Such a member loses its partitions after 15 seconds, and gets an error at its next commit.",
	}
}

// moveFlags returns the command's flags for uncommittedField and forceField.
func moveFlags(uncommitted string, force bool) (flags []string) {
	if uncommitted != "" {
		flags = append(flags, "--uncommitted="+uncommitted)
	}
	if force {
		flags = append(flags, "--force")
	}
	return flags
}

func pauseGroup(r *request) (*form, error) {
	name := r.param("group")
	f := &form{
		Title: "Pause the group", Verb: "Pause the group", Crumbs: groupCrumbs(name),
		Back:  href("group", "group", name),
		Intro: "The members keep running, but get no records until the group is resumed.",
		Fields: []field{
			{Name: "for_ms", Label: "Resume after", Placeholder: "Never", Help: "A duration, such as 30m, 2h or 1d."},
			uncommittedField(),
		},
	}
	f.Change = func() (change, error) {
		body := api.PauseChange{Uncommitted: r.param("uncommitted")}
		flags := moveFlags(body.Uncommitted, false)
		will := "The group will be paused until it is resumed."
		if text := r.param("for_ms"); text != "" {
			length, err := units.ParseDuration(text)
			if err != nil {
				return change{}, badField("for_ms", "%v", err)
			}
			body.ForMillis = new(length.Milliseconds())
			flags = append(flags, "--for="+text)
			will = fmt.Sprintf("The group will be paused for %s.", text)
		}
		result := new(api.ResultView)
		return change{
			Method: http.MethodPut, Path: v1("group-pauses", name), Body: body, Result: result, Details: "group-pause",
			Shown: func() any { return result.Pause.Before },
			Outcome: func(dryRun bool) *outcome {
				if result.Pause.Stopped() {
					return nil
				}
				return doneBut(dryRun, "Not all members have stopped yet.", "The pause is stored.")
			},
			Command: commandOn("group pause", name, flags...), Will: will, Did: "The group is paused.",
			Next: anchor{Label: "Show the group", URL: f.Back},
		}, nil
	}
	return f, nil
}

func resumeGroup(r *request) (*form, error) {
	name := r.param("group")
	c := change{
		Method: http.MethodDelete, Path: v1("group-pauses", name), Details: "group-resume",
		Command: commandOn("group resume", name),
		Next:    anchor{Label: "Show the group", URL: href("group", "group", name)},
		Will:    "The members will get records again.", Did: "The members get records again within a few seconds.",
	}
	return &form{
		Title: "Resume the group", Verb: "Resume the group", Crumbs: groupCrumbs(name), Back: c.Next.URL,
		Change: func() (change, error) {
			result := new(api.ResultView)
			c.Result = result
			c.Shown = func() any { return result.Pause.Before }
			c.Outcome = func(dryRun bool) *outcome { return resumeOutcome(result.Pause, dryRun) }
			return c, nil
		},
	}, nil
}

func resumeOutcome(v *api.PauseState, dryRun bool) *outcome {
	switch {
	case v.Before == nil:
		return unchanged(dryRun, "The group is not paused.")
	case len(v.Overtaken) > 0:
		return doneBut(dryRun, "Resumed, but records were lost.", "The members get records again within a few seconds.")
	}
	return nil
}

// moveOutcome judges a reset or a skip; m is nil unless it was made while the group runs.
func moveOutcome(m *api.GroupMove, dryRun bool) *outcome {
	if m == nil || m.Paused || m.Unjoined == "" {
		return nil
	}
	return doneBut(dryRun, "Done, but perhaps without effect.", "The offsets were moved.")
}

// runningSkip is the data of the template "running-skip".
type runningSkip struct {
	Place recordPlace
	Notes []string
	move  *api.GroupMove
	// Other is the other record at which the member may be stuck; nil if there is none.
	Other    *recordPlace
	OtherURL string // the page that skips it
}

// skipWhileRunning is the action that gets a consumer group with members past a record. Most skips
// need no choice, so the form gets its fields only once /v1 has asked for one of them.
func skipWhileRunning(r *request, g *api.GroupView, place recordPlace) *form {
	name := g.ExactName()
	details := suspectsOf(r, g, place)
	place = details.Place
	f := &form{
		Title: "Skip a record", Verb: "Skip the record", Danger: true,
		Crumbs: groupCrumbs(name), Back: href("group", "group", name),
		Intro: fmt.Sprintf("A skip moves the group to the offset after %v. Its members keep running.", place),
	}
	choices := []field{
		{Name: "with_earlier", Kind: "checkbox", Label: "Also skip earlier records that the group has not committed"},
		uncommittedField(), forceField(),
	}
	if r.PostForm.Has("uncommitted") { // a browser always posts a select
		f.Fields = choices
	}
	body := api.GroupSkip{
		Skip: place.String(), WithEarlier: r.PostForm.Get("with_earlier") == "true",
		Uncommitted: r.PostForm.Get("uncommitted"), Force: r.PostForm.Get("force") == "true",
	}
	body.MoveID = rand.Text()
	run := func(dryRun bool) error {
		var result api.ResultView
		err := r.sendMove(href(v1("consumer-groups", name), "dry_run", dryRun), body, &result)
		if err != nil {
			if slices.ContainsFunc(choices, func(c field) bool { return c.Name == fieldOf(err) }) {
				f.Fields = choices
			}
			return err
		}
		if s := result.GroupSkip; s.Past {
			return statusError(http.StatusConflict,
				"the group has passed %v and is at offset %d, so there is nothing to skip", place, s.From)
		}
		details.Notes = append(result.GroupSkip.Effects(name), result.Move.Effects(dryRun)...)
		details.move = result.Move
		return nil
	}
	c := change{
		Run: run, Result: details, Details: "running-skip", Command: skipCommand(name, body),
		Outcome: func(dryRun bool) *outcome { return moveOutcome(details.move, dryRun) },
		Will:    "The group will never get this record." + abortedBefore(r, place),
		Did:     "The group continues after the record.", Next: anchor{Label: "Show the group", URL: f.Back},
	}
	if details.Other != nil && details.Other.Offset > place.Offset {
		f.Verb = "Continue at the committed offset"
		c.Will = fmt.Sprintf("The member will give up %v, and continue at the committed offset.", place)
	}
	f.Change = func() (change, error) { return c, nil }
	return f
}

// markersMax is how many offsets before a committed offset are searched for a record.
const markersMax = 8

// suspectsOf finds out whether a member may also be stuck at the record before the committed
// offset. A link that names only that offset, with the parameter from, then skips the earlier
// record: that loses nothing which the member has yet to get.
func suspectsOf(r *request, g *api.GroupView, place recordPlace) *runningSkip {
	i := slices.IndexFunc(g.Offsets, func(o api.GroupOffset) bool {
		return o.Topic == place.Topic && o.Partition == place.Partition
	})
	if i < 0 || !g.Offsets[i].MayHoldEarlier {
		return &runningSkip{Place: place}
	}
	o := g.Offsets[i]
	asked := r.param("from") == fmt.Sprint(o.Offset)
	if !asked && place.Offset != o.Offset {
		return &runningSkip{Place: place}
	}
	earlier := recordPlace{Topic: o.Topic, Partition: o.Partition, Offset: o.Offset - 1, Err: place.Err}
	if place.Err == nil {
		found := load[api.RecordsView](r, href(v1("topics", o.Topic, "records"), "partition", o.Partition,
			"offset", max(o.Offset-markersMax, o.Start, 0), "order", "oldest", "limit", markersMax, "cut", 2*rowBytes,
			"timeout", "1s"))
		earlier.Err = found.Err
		for _, record := range found.Value.Records {
			if record.Offset < o.Offset {
				earlier.Offset = record.Offset
				earlier.Record = new(rowOf(&record))
			}
		}
	}
	s := &runningSkip{Place: place, Other: &earlier}
	if asked {
		s = &runningSkip{Place: earlier, Other: &place}
	}
	s.OtherURL = href("group-skip", "group", g.ExactName(), "topic", o.Topic, "partition", o.Partition,
		"offset", s.Other.Offset)
	return s
}

// moveWaitMax is how long a page waits for a move: long enough for the usual session of a member
// that has died.
const moveWaitMax = 2 * time.Minute

// sendMove sends a body with a move ID until the move has ended.
func (r *request) sendMove(path string, body any, result *api.ResultView) error {
	for began := time.Now(); ; {
		sent := time.Now()
		err := r.send(http.MethodPatch, path, body, result)
		if api.Status(err) != http.StatusGatewayTimeout || time.Since(sent) < time.Second {
			return err
		}
		if time.Since(began) > moveWaitMax || r.Context().Err() != nil {
			return statusError(http.StatusGatewayTimeout,
				"the move has not ended, and may still succeed: the group's tab Explain shows what it waits for")
		}
	}
}

func skipCommand(group string, body api.GroupSkip) string {
	args := []string{"group", "skip"}
	flags := moveFlags(body.Uncommitted, body.Force)
	if body.WithEarlier {
		flags = append(flags, "--with-earlier")
	}
	if strings.HasPrefix(group, "-") || strings.HasPrefix(body.Skip, "-") {
		return command(slices.Concat(args, flags, []string{"--", group, body.Skip})...)
	}
	return command(slices.Concat(args, []string{group, body.Skip}, flags)...)
}
