package nodes

import "strings"

// The partitions are those of TestPartitioners in cli/nodes.
func (p producing) partitioners() {
	const a, keys = `{"key": "a"}`, `{"key": "a"} {"key": "b"} {"key": "c"} {"key": "d"} {"key": "007"}`
	p.v1("?partitioner=auto&dry_run=true", a, 200, `"partition":5`) // the topic is empty
	p.v1("?partitioner=crc32", keys, 200)
	p.v1("?partitioner=auto", a, 200, `"partition":4`, "using the partitioner crc32")
	p.v1("?partitioner=auto&dry_run=true", `{"key": "a", "partition": 1}`, 200, `"partition":1`)
	p.v1("?partitioner=fnv1a&dry_run=true", `{"key": "a", "partition": 1}`, 200, `"partition":6`)
	p.v1("?partitioner=md5", a, 400, "want auto, murmur2")
	if text := p.v1("?dry_run=true", a, 200, `"partition":5`); strings.Contains(text, "partitioner") {
		p.t.Errorf("the default has sampled the topic: %s", text)
	}
	copyOf := `{"partition": 4, "offset": 0, "to": "` + p.topic + `", "partitioner": `
	p.post(0, "/v1/topics/TOPIC/copy", "application/json", copyOf+`"auto"}`, 200, `"partition":4`, "crc32")
	p.post(0, "/v1/topics/TOPIC/copy", "application/json", copyOf+`"md5"}`, 400, "want auto, murmur2")
}

func (p producing) searchLines() {
	text := p.v1("", `{"value": "new", "offset": 8, "newest_first": true}
		{"value": "old", "offset": 7, "newest_first": true}`, 200)
	p.wantStored(`null "old"`, `null "new"`)
	text = strings.Join(strings.Fields(text), "")
	if strings.Index(text, `"offset":1`) > strings.Index(text, `"offset":0`) {
		p.t.Errorf("the results are not in the order of the request: %s", text)
	}
}
