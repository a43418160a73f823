package console

import (
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// when returns a field with a time or a position in the form that /v1 and the commands take. Every
// such field is read here. A time without a zone is UTC; with Local time on, static/records.js has
// added the browser's zone. Invalid text is returned as it is, for /v1 to refuse.
func (r *request) when(name string) string {
	text := strings.TrimSpace(r.param(name))
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && isMillis(n) {
		return "@" + text
	}
	if _, err := api.ParseTime(text+"Z", time.Time{}); err == nil {
		return strings.Replace(text, " ", "T", 1) + "Z"
	}
	return text
}

// isMillis reports whether a number has the 13 digits of a time from 2001 to 2286.
func isMillis(n int64) bool { return n >= 1e12 && n < 1e13 }

// offsetText returns an offset for a link, with commas if it would be read as a time without them.
func offsetText(offset kafka.Offset) string {
	if isMillis(int64(offset)) {
		return human.Number(int64(offset))
	}
	return strconv.FormatInt(int64(offset), 10)
}

func isOffset(text string) bool {
	p, err := api.ParsePosition(text, time.Time{})
	return err == nil && p.Kind == api.AtOffset
}

// commandTime returns a result of request.when for a flag that takes only times.
func commandTime(text string) string { return strings.TrimPrefix(text, "@") }

// checkBefore refuses an end offset far beyond all partitions, such as a time in seconds. /v1
// accepts it, because programs use a large one to mean no end.
func checkBefore(before string, partitions []api.PartitionRead) error {
	end := kafka.Offset(0)
	for _, p := range partitions {
		if p.Error != "" {
			return nil
		}
		end = max(end, p.End)
	}
	p, _ := api.ParsePosition(before, time.Now()) // /v1 has accepted it
	if p.Kind == api.AtOffset && p.CheckReach(end, false, time.Now()) != nil {
		return badField("Before", "the offset is far beyond the end, which is at %d; a time in milliseconds since 1970 has 13 digits", end)
	}
	return nil
}
