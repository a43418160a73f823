package httpapi

import "strconv"

func (c *Components) schemaSamples(out samples) {
	if server := c.SchemaServer; server != nil {
		server.logins.samples(out, server.opts.Guest.Listener)
		for status, n := range server.opts.Guest.Responses() {
			out.counter("chronik_schemas_responses_total", "Responses of the schema registry's REST API, by HTTP status.",
				n, "status", strconv.Itoa(status))
		}
	}
	if c.API != nil && c.API.Validator != nil {
		for cause, n := range c.API.Validator.Refusals() {
			out.counter("chronik_schemas_refused_batches_total", "Produced batches that schema validation refused, "+
				"by the cause: no_id, wrong_id, payload, budget, or unavailable, which producers retry.", n, "cause", cause)
		}
	}
	if c.Schemas == nil {
		return
	}
	s, used := c.Schemas.Stats()
	if !used {
		return
	}
	out.gauge("chronik_schemas_subjects", "Subjects of the schema registry, with those that are deleted softly.", s.Subjects)
	out.gauge("chronik_schemas_versions", "Versions of all subjects.", s.Versions)
	out.gauge("chronik_schemas_ids", "IDs of schemas that resolve.", s.Schemas)
	out.gauge("chronik_schemas_offset", "The offset up to which this node has read _schemas.", int64(s.Offset))
	out.counter("chronik_schemas_registered_total", "Versions that this node added as the leader of _schemas.", s.Registered)
	out.counter("chronik_schemas_incompatible_total", "Registrations that this node refused as incompatible.", s.Incompatible)
	out.counter("chronik_schemas_records_skipped_total", "Invalid records in _schemas, which the registry ignores.", s.Skipped)
	out.counter("chronik_schemas_bucket_failures_total", "Failed attempts to save schemas in the bucket, or to read them there.", s.SaveFailures)
}
