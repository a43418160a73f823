package query

import (
	"regexp"
	"slices"

	"chronik/internal/views/search/text"
)

// In 2026-12-24T08:00:00Z, the day is part of the word 24T08, and the seconds are part of 00Z.
var (
	endsWithDate = regexp.MustCompile(`\d{4}-\d\d-\d\d$`)
	endsWithTime = regexp.MustCompile(`\d\d:\d\d([.,]\d+)?$`)
)

// phraseOrTime returns the condition for the words of a text. If the text ends with a date or a
// time, it also matches the times of RFC 3339 that begin with that date or time.
func phraseOrTime(field text.FieldName, given string, words []string, prefix bool) condition {
	p := newPhrase(field, words, prefix)
	continued := func(letter string, prefix bool) condition {
		longer := slices.Clone(words)
		longer[len(longer)-1] += letter
		return inForms{or{p, newPhrase(field, longer, prefix)}}
	}
	switch {
	case prefix:
	case endsWithDate.MatchString(given):
		return continued("t", true)
	case endsWithTime.MatchString(given):
		return continued("z", false)
	}
	return p
}
