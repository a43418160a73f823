package api

import (
	"cmp"
	"fmt"
)

// Loss is what a change of configuration deletes. The numbers are estimates for the present
// records.
type Loss struct {
	Reasons []string `json:"reasons,omitempty"` // a sentence for each key
	Records int64    `json:"records"`           // by offsets
	Of      int64    `json:"of_records"`        // all records of the topics
	Bytes   int64    `json:"bytes"`             // of one replica; -1 if unknown, as without DESCRIBE on the cluster
	// Held counts the further records that it deletes once share groups have finished them.
	Held int64 `json:"held,omitempty"`
	// AtMost is set if the numbers are only upper limits, as for compaction.
	AtMost bool `json:"at_most,omitempty"`
	// Unknown says why partitions are missing from the numbers.
	Unknown string `json:"unknown,omitempty"`
	Backup  bool   `json:"backup,omitempty"` // the topic's backup is deleted
}

// Add returns the sum of the numbers of two losses.
func (l Loss) Add(more Loss) Loss {
	bytes := l.Bytes + more.Bytes
	if min(l.Bytes, more.Bytes) < 0 {
		bytes = -1
	}
	return Loss{
		Records: l.Records + more.Records, Of: l.Of + more.Of, Bytes: bytes, Held: l.Held + more.Held,
		AtMost: l.AtMost || more.AtMost, Unknown: cmp.Or(l.Unknown, more.Unknown),
	}
}

// Deletes reports whether the change may delete something now. It accepts nil.
func (l *Loss) Deletes() bool { return l != nil && (l.Records > 0 || l.Unknown != "" || l.Backup) }

// Amount says how much the change deletes, as in "deletes about 5 of 8 records now (340 B)".
func (l *Loss) Amount(size func(bytes int64) string) string {
	if l.Held > 0 {
		return fmt.Sprintf("%s; up to %d follow when share groups have finished them", l.amountNow(size), l.Held)
	}
	return l.amountNow(size)
}

func (l *Loss) amountNow(size func(bytes int64) string) string {
	about := "about"
	switch {
	case l.Unknown != "" && l.Records == 0:
		return "deletes an unknown number of records (" + l.Unknown + ")"
	case l.Records == 0 && l.Backup:
		return "deletes no records on the nodes now"
	case l.Records == 0:
		return "deletes no records now"
	case l.AtMost:
		about = "up to"
	}
	text := fmt.Sprintf("deletes %s %d of %d records now", about, l.Records, l.Of)
	if l.Bytes >= 0 {
		text += " (" + size(l.Bytes) + ")"
	}
	if l.Unknown != "" {
		text += ", and an unknown number of others (" + l.Unknown + ")"
	}
	return text
}
