package text

import (
	"slices"
	"testing"
	"unicode"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"
)

// All cases of each letter are the same word, composed or not.
func TestFoldAllLetters(t *testing.T) {
	for r := range rune(0x20000) {
		if !unicode.In(r, unicode.Lower, unicode.Upper, unicode.Title) {
			continue
		}
		s := string(r)
		want := Words(s)
		for _, other := range []string{string(unicode.ToUpper(r)), string(unicode.ToLower(r)), string(unicode.SimpleFold(r)), cases.Fold().String(s), norm.NFD.String(s)} {
			if got := Words(other); !slices.Equal(got, want) {
				t.Errorf("%+q is %+q, but %+q is %+q", s, want, other, got)
			}
		}
	}
}
