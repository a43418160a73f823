// Package settings copies everything of a link but records: it creates the selected topics
// (topics.go), and keeps their configuration, the offsets of groups, ACLs, quotas and schemas up to
// date. The controller does that periodically, and a cutover a last time. Planning is separate from
// committing, so that a check can report the same plan. Start reading at copier.go.
package settings
