package api

import (
	"fmt"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// Pause says who has paused a group, and until when.
type Pause struct {
	By    string     `json:"by"` // the principal; without a login, followed by the client's address
	Since time.Time  `json:"since"`
	Until *time.Time `json:"until"` // null if the group stays paused until it is resumed
	// Runs says why the group runs all the same; absent unless its coordinator knows that it does.
	Runs string `json:"runs,omitempty"`
}

// String returns the words that follow "paused".
func (p Pause) String() string {
	text := "by " + p.By + " at " + utcText(p.Since) + ", until " + p.End()
	if p.Runs != "" {
		text += ", but it runs: " + p.Runs
	}
	return text
}

// End returns the words that follow "until".
func (p Pause) End() string {
	if p.Until == nil {
		return "it is resumed"
	}
	return utcText(*p.Until)
}

// The limits of a pause that ends by itself.
const (
	PauseMin   = time.Second
	PauseMax   = 366 * 24 * time.Hour
	PauseRange = "from 1s to 366d"
)

// MoveTimeoutMax is the longest time that a skip or a reset waits for the members of a group.
const MoveTimeoutMax = time.Hour

// PauseChange is the body of PUT /v1/group-pauses/{group}.
type PauseChange struct {
	// ForMillis is the time after which the group resumes by itself; by default it does not.
	ForMillis *int64 `json:"for_ms,omitempty"`
	// Uncommitted is start or end: where the group continues in partitions that have records, but
	// no committed offset.
	Uncommitted string `json:"uncommitted,omitempty"`
	// WaitMillis is how long the response waits for the members to stop; 15 seconds by default, and
	// at most. The group stays paused even if they have not.
	WaitMillis *int64 `json:"wait_ms,omitempty"`
}

// PauseState is the response to GET /v1/group-pauses/GROUP, and the result of a pause or a resume.
// The holders of a queue are the members that have not acknowledged all their records.
type PauseState struct {
	Group  string `json:"group"`
	Pause  *Pause `json:"pause"`            // null unless the group is paused, or would be
	Before *Pause `json:"before,omitempty"` // the pause that a change replaces or ends
	Handover
	// Overtaken are the offsets that a resume moves, because the records there were deleted.
	Overtaken []OvertakenOffset `json:"overtaken,omitempty"`
	// Uncommitted are the partitions, as TOPIC/PARTITION, that a resume leaves without an offset.
	Uncommitted []string `json:"uncommitted,omitempty"`
	// Unknown has sentences about why further members may not have stopped, or about what a resume
	// could not check.
	Unknown []string `json:"unknown,omitempty"`
}

// OvertakenOffset is a committed offset that lay before the oldest record of its partition.
type OvertakenOffset struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from"`
	To        kafka.Offset `json:"to"` // the offset of the oldest record
}

// ResumeEffects returns sentences about the offsets that a resume changes.
func (v *PauseState) ResumeEffects(dryRun bool) []string {
	all := (&GroupMove{Members: 1, Started: v.Started}).Effects(dryRun)
	if len(v.Overtaken) > 0 {
		lost := lists.Map(v.Overtaken, func(o OvertakenOffset) string {
			return fmt.Sprintf("%s/%d (offsets %d to %d)", o.Topic, o.Partition, o.From, o.To-1)
		})
		all = append(all, "unread records were deleted in "+human.List(lost, 10)+
			"; the group continues with the oldest ones that remain")
	}
	if len(v.Uncommitted) > 0 && v.Before != nil {
		all = append(all, fmt.Sprintf("the group starts by auto.offset.reset in %s, where it has no offset; "+
			"`latest` skips the records of the pause, which `%s` delivers",
			human.List(v.Uncommitted, 10), v.replayCommand()))
	}
	return append(all, v.Unknown...)
}

// replayCommand names each partition. In the others, the group may have older records to read.
func (v *PauseState) replayCommand() string {
	var flags []string
	for _, partition := range v.Uncommitted {
		flags = append(flags, "--topic", partition)
	}
	flags = append(flags, "--to", "@"+v.Before.Since.UTC().Format(time.RFC3339), "--running")
	return GroupCommand("reset-offsets", v.Group, nil, flags...)
}

// Stopped reports whether no member of a paused group has partitions or records left.
func (v *PauseState) Stopped() bool {
	return len(v.Holders)+len(v.Unknown) == 0 && (v.Pause == nil || v.Pause.Runs == "")
}

// Effects returns sentences about what a pause does. They leave out the members that are late.
func (v *PauseState) Effects(dryRun bool) (all []string) {
	if v.Before != nil {
		all = append(all, fmt.Sprintf("this replaces the pause %v", v.Before))
	}
	all = append(all, (&GroupMove{Members: 1, Started: v.Started}).Effects(dryRun)...)
	members, queue := human.Count(v.Members, "member"), v.Type == "share"
	switch {
	case v.Members == 0:
		all = append(all, "the group has no members; those that join get no records")
	case dryRun && queue:
		all = append(all, members+" would get no more records, but could acknowledge theirs")
	case dryRun:
		all = append(all, members+" would commit, and hand back all partitions")
	case v.Stopped() && queue:
		all = append(all, members+" stopped, and no record is locked")
	case v.Stopped():
		all = append(all, members+" handed back all partitions")
	}
	if queue {
		return all
	}
	return append(all, "consumers that use assign() are not members, and cannot be paused")
}

// Late returns a sentence for each member that has not stopped, followed by those of Unknown.
func (v *PauseState) Late() []string {
	lacks := "has not handed back its partitions"
	if v.Type == "share" {
		lacks = "has not acknowledged its records"
	}
	late := lists.Map(v.Holders, func(h Holder) string { return fmt.Sprintf("member %v %s", h, lacks) })
	if v.Pause != nil && v.Pause.Runs != "" {
		late = append(late, "the group runs: "+v.Pause.Runs)
	}
	return append(late, v.Unknown...)
}
