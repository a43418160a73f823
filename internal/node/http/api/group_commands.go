package api

import (
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/shell"
)

// GroupCommand returns a subcommand of `chronik group` that can be pasted into a shell. The group
// and the operands come last if one of them looks like a flag.
func GroupCommand(subcommand, group string, operands []string, flags ...string) string {
	operands = slices.Concat([]string{group}, operands)
	words := slices.Concat(operands, flags)
	if slices.ContainsFunc(operands, func(word string) bool { return strings.HasPrefix(word, "-") }) {
		words = slices.Concat(flags, []string{"--"}, operands)
	}
	return "chronik group " + subcommand + " " + strings.Join(lists.Map(words, shell.Word), " ")
}

// ReplayCommand returns the command that moves a running group in one partition.
func ReplayCommand(group, partition, to string) string {
	return GroupCommand("reset-offsets", group, nil, "--topic", partition, "--to", to, "--running")
}

// ReadCommand returns the command that prints the record.
func (p RecordPlace) ReadCommand() string {
	return fmt.Sprintf("chronik consume %s --partition %d --from %d -n 1", shell.Word(p.Topic), p.Partition, p.Offset)
}

// OffsetRange describes the offsets from start up to, but not including, end.
func OffsetRange(start, end kafka.Offset) string {
	if end == start+1 {
		return fmt.Sprintf("offset %d", start)
	}
	return fmt.Sprintf("offsets %d to %d", start, end-1)
}

// unreadNamedMax limits the partitions that GivesUp names.
const unreadNamedMax = 20

// GivesUp names the unread records that a reset passes; "" if there are none. The text continues
// "gives up".
func (v *ResetView) GivesUp() string {
	var count int64
	var places []string
	for _, p := range v.Partitions {
		if p.Skipped > 0 {
			count += p.Skipped
			offsets := OffsetRange(max(p.From, p.Start), p.To)
			places = append(places, fmt.Sprintf("%s/%d (%s)", p.Topic, p.Partition, offsets))
		}
	}
	if count == 0 {
		return ""
	}
	return human.Count(count, "unread record") + " in " + human.List(places, unreadNamedMax)
}
