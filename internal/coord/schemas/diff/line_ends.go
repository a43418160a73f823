package diff

import "strings"

// KeepLineEnds gives an edited text the line ends of its original, which a browser's form has made
// uniform. A changed line ends like the one that it replaces, and a new one like its predecessor.
func KeepLineEnds(original, edited string) string {
	old, ends := splitEnds(original)
	lines, _ := splitEnds(edited)
	end := "\n"
	if len(ends) > 0 {
		end = ends[0]
	}
	var out strings.Builder
	var passed, replaced, written int // lines of the original, of those the used ones, and of out
	for _, l := range compare(old, lines) {
		if l.mark == ' ' {
			replaced = passed
		}
		if l.mark != '+' {
			passed++
		}
		if l.mark == '-' {
			continue
		}
		if replaced < min(passed, len(ends)) {
			end = ends[replaced]
			replaced++
		}
		out.WriteString(l.text)
		written++
		if written < len(lines) {
			out.WriteString(end)
		}
	}
	return out.String()
}

// splitEnds splits a text at CR LF, CR and LF. The last line has no end.
func splitEnds(text string) (lines, ends []string) {
	for {
		at := strings.IndexAny(text, "\r\n")
		if at < 0 {
			return append(lines, text), ends
		}
		next := at + 1
		if strings.HasPrefix(text[at:], "\r\n") {
			next++
		}
		lines = append(lines, text[:at])
		ends = append(ends, text[at:next])
		text = text[next:]
	}
}
