// Package group implements `chronik group`, which lists, describes, resets and deletes consumer,
// share and streams groups. Start reading at group.go.
//
// A group is described here, and again in package groupapi, because the sources differ. The command
// must work with Kafka's API alone, so it decodes four kinds of responses and fetches records,
// where a node reads its coordinator and its logs. Both share the rules: lag.Locate, bounds.Tally
// and api.GroupOffset. Their JSON differs too, and scripts rely on each form.
package group
