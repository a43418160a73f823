// Package validate checks produced records against the schema registry, for topics that ask for it.
//
// A [Batch] inspects the records of one append, in the pass that checks their structure. It uses
// only the schemas that this node has, and never waits for another node. If a record has an ID that
// is not in its subject, the batch is unsure: the caller waits for [Validator.CatchUp], and tries
// again. Concurrent callers share one request to the leader (a round), and rounds are at least 20
// ms apart, so the load on the leader of _schemas does not depend on what producers send.
//
// Once an ID has passed, the records with the same prefix or header pass without another look-up.
// Checks of payloads share a budget of steps instead.
//
// State: the parsed schemas of each context, the last round, and the counts of refusals.
package validate
