package nodes

import (
	"maps"
	"strings"

	"chronik/internal/node/http/api"
	"chronik/internal/node/http/recordapi"
)

// recordParameters returns the descriptions of the parameters of a route that reads records.
func recordParameters(names string, own map[string]string) (list []parameter) {
	all := map[string]string{
		"partition":     "string Only these partitions, as in 0,2; by default all.",
		"offset":        "integer Only records from this offset on, in each partition.",
		"end_offset":    "integer Only records before this offset, in each partition.",
		"since":         "string Start at the first offset with this time or a later one: a duration before now (2h), RFC 3339, or milliseconds since 1970.",
		"until":         "string End before the first offset with this time or a later one.",
		"order":         "string newest or oldest; by default oldest with offset or since, else newest.",
		"cursor":        "string Continue here, instead of what partition, offset, end_offset, since and until select.",
		"limit":         "integer The maximum number of records, 1 to 10000; 100 by default.",
		"max_bytes":     "integer The size of the records at which the page ends, at most 16 MiB; 4 MiB by default.",
		"timeout":       "string The time after which the page has what was read, at most 1m; 10s by default.",
		"cut":           "integer Return at most this many bytes of each key, of each value and of the headers of a record.",
		"isolation":     "string read_committed by default, or read_uncommitted.",
		"key_decoder":   "string Decode keys into key_json with this decoder: auto, registry, text, hex, uuid, or a number such as int64.",
		"value_decoder": "string Like key_decoder, for values.",
		"columns":       "string Only these columns, such as key,timestamp,customer.id,header.trace-id; by default whole records.",
		"rate":          "integer Read about this many offsets in a second at most, and skip the older ones.",
	}
	maps.Copy(all, own)
	for name := range strings.FieldsSeq(names) {
		kind, description, _ := strings.Cut(all[name], " ")
		list = append(list, parameter{name, kind, description})
	}
	return list
}

var searchParameters = []parameter{
	{"query", "string", "The query, such as timeout AND customer:42; see docs/features/search.md."},
	{"topic", "string", "A topic to search; repeatable. By default, all that the client may read, except internal ones."},
	{"since", "string", "Only records since this time: a duration before now (2h), RFC 3339, or milliseconds since 1970."},
	{"until", "string", "Only records before this time."},
	{"limit", "integer", "The maximum number of records, 1 to 10000; 100 by default."},
	{"order", "string", "newest, or oldest to get the oldest records first."},
	{"cursor", "string", "Continue the same search after a response, whose field next this is."},
	{"timeout", "string", "The time after which the response has what was found, 20s by default."},
	{"key_decoder", "string", "Also match keys as this decoder shows them, such as int16 or hex."},
	{"value_decoder", "string", "Like key_decoder, for values."},
}

// files replaces the JSON of a successful response by other types.
func files(types ...string) func(*generator, object) {
	return func(_ *generator, responses object) {
		content := responses["200"].(object)["content"].(object)
		delete(content, "application/json")
		for _, media := range types {
			content[media] = object{}
		}
		if types[0] == "application/octet-stream" {
			responses["204"] = object{"description": "The key or value is null."}
		}
	}
}

// exactParameters describes the parameters of counts and latest values.
var exactParameters = map[string]string{
	"query":         "string Only the records that match this query; see docs/features/search.md.",
	"since":         "string Only records since this time: a duration before now (2h), RFC 3339, or milliseconds since 1970.",
	"until":         "string Only records before this time.",
	"group_by":      "string Count by the values of this field, such as order.customer, key or header.NAME.",
	"interval":      "string Count over time, in intervals of this duration, such as 1h.",
	"limit":         "integer The maximum number of groups or keys, 1 to 10000; 100 by default.",
	"timeout":       "string The time after which the request fails, at most 10m; 20s by default.",
	"key":           "string Only this key, as key_decoder shows it.",
	"all_encodings": "boolean Also return the last record of other keys that are shown alike, such as 7 as text and as int64.",
	"deleted":       "boolean Also list the keys whose latest record is a tombstone.",
	"cursor":        "string The field next of the previous page.",
	"key_decoder":   "string Read keys with this decoder, such as text, hex or int64.",
	"value_decoder": "string Like key_decoder, for values.",
}

// recordOperations returns the operations that read and copy records.
func recordOperations() map[string]operation {
	const topic = "/v1/topics/{topic}/"
	failures := []int{400, 404, 429, 500, 504}
	return map[string]operation{
		"GET " + topic + "records": {summary: "A page of the records of a topic", response: api.RecordsView{}, errors: failures,
			query: recordParameters(recordapi.PageParameters, nil)},
		"GET " + topic + "records/{partition}/{offset}": {summary: "One record", response: api.Record{}, errors: failures,
			query: recordParameters(recordapi.RecordParameters, nil)},
		"GET " + topic + "records/{partition}/{offset}/{part}": {summary: "The bytes of the part key or value of a record; 204 for null",
			response: object{}, complete: files("application/octet-stream"), errors: failures, query: recordParameters("isolation", nil)},
		"GET " + topic + "stream": {summary: "The new records of a topic as server-sent events", response: api.RecordsEvent{}, errors: failures,
			complete: files("application/jsonl"), query: append(recordParameters(recordapi.StreamParameters, map[string]string{
				"format": "string sse by default, or jsonl for a record on each line."}), lastEventID)},
		"GET " + topic + "export": {summary: "The records of a topic as a file; after a failure midway, the connection breaks",
			response: object{}, complete: files("application/jsonl", "text/csv"), errors: failures, query: recordParameters(recordapi.ExportParameters, map[string]string{
				"limit": "integer The maximum number of records; by default all.", "format": "string jsonl by default, or csv.",
				"since":       "string Only records with this timestamp or a later one: a duration before now (2h), RFC 3339, or milliseconds since 1970.",
				"until":       "string Only records with an earlier timestamp.",
				"read_to_end": "boolean With until, find late records also if more than 256 MiB of a partition follow."})},
		"GET " + topic + "count": {summary: "The exact number of matching records, also by a field and over time", response: api.CountView{},
			errors: failures, query: recordParameters(recordapi.CountParameters, exactParameters)},
		"GET " + topic + "latest": {summary: "The current value of a key, or a page of all keys", response: api.LatestView{},
			errors: failures, query: recordParameters(recordapi.LatestParameters, exactParameters)},
		"GET " + topic + "latest/export": {summary: "The latest records of all keys, as lines of the type Latest", response: object{},
			complete: files("application/jsonl"), errors: failures, query: recordParameters(recordapi.LatestExportParameters, exactParameters)},
		"POST " + topic + "copy": {summary: "Copy records to another topic", body: api.CopyRequest{}, problem: api.CopyView{},
			complete: func(g *generator, responses object) {
				content := object{"application/json": object{"schema": g.schema(api.CopyView{})}}
				responses["200"] = object{"description": "Success", "content": content}
				responses["422"] = object{"description": "Only some records were copied.", "content": content}
				delete(responses, "201")
			}},
	}
}
