package console

import "chronik/internal/node/http/api"

// outcome takes the place of the usual headline and sentence of a dry run or a result, if a request
// has succeeded without doing all that the visitor has asked for.
type outcome struct {
	Tone, Headline, Text string
	Futile               bool // a dry run offers no confirmation
}

// unchanged is the outcome of a change that has no effect.
func unchanged(dryRun bool, why string) *outcome {
	if dryRun {
		return &outcome{Tone: "warn", Headline: "Dry run: this would change nothing.", Text: why, Futile: true}
	}
	return &outcome{Tone: "warn", Headline: "Nothing was changed.", Text: why}
}

// wouldBeRefused is the outcome of a dry run that has succeeded, although the change would not.
func wouldBeRefused(why string) *outcome {
	return &outcome{Tone: "bad", Headline: "Dry run: this would be refused.", Text: why, Futile: true}
}

// doneBut is the outcome of a change that was made, but needs the visitor's attention; nil for a
// dry run, whose details have the same warning.
func doneBut(dryRun bool, headline, text string) *outcome {
	if dryRun {
		return nil
	}
	return &outcome{Tone: "warn", Headline: headline, Text: text}
}

// accessOutcome returns change.Outcome for a change of users, ACLs or roles, which may not be in
// effect on every node.
func accessOutcome(result *api.ResultView) func(bool) *outcome {
	return func(dryRun bool) *outcome {
		if len(result.Notes) == 0 {
			return nil
		}
		return doneBut(dryRun, "Done, with a warning.", "The change is stored.")
	}
}
