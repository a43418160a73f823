package console

import (
	"fmt"
	"net/http"

	"chronik/internal/node/http/api"
)

// latestList is the data of the template "latest".
type latestList struct {
	*recordList
	Topic, Key string
	// Asked is false until the form is sent, because a list of all keys reads the whole topic.
	Asked bool
	State string // a sentence about Key
}

func latestPage(r *request) (*page, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	view := &latestList{recordList: newRecordList(r), Topic: topic, Key: r.param("key"), Asked: r.URL.Query().Has("key")}
	p := topicFrame(r, topic, "latest", view)
	if !view.Asked {
		return p, nil
	}
	if view.Err = view.load(r); api.Status(view.Err) == http.StatusNotFound {
		return nil, view.Err
	}
	if view.Err != nil {
		p.Status, view.Err = statusOf(view.Err), labelled(view.Err, map[string]string{"key": "Key"})
		return p, nil
	}
	view.open(r, inListRoom)
	args := []string{topic}
	if view.Key != "" {
		args = append(args, view.Key)
	}
	p.Command = searchCommand("get", view.Look.flags(view.Rows...), args...)
	return p, nil
}

func (l *latestList) load(r *request) error {
	path := href(v1("topics", l.Topic, "latest"), "key", l.Key, "timeout", countFully)
	if l.Key == "" {
		path = href(path, "limit", pageRows, "cursor", r.param("after"))
	}
	var got api.LatestView
	if err := r.get(l.Look.decoding(path), &got); err != nil {
		return err
	}
	for i := range min(len(got.Records), pageRows) {
		l.Rows = append(l.Rows, l.foundRow(&got.Records[i]))
	}
	for _, hint := range got.Hints {
		l.note("%s", hint)
	}
	switch got.State {
	case api.KeyPresent:
		l.State = fmt.Sprintf("The current value is at offset %d of partition %d.", got.Records[0].Offset, got.Records[0].Partition)
	case api.KeyDeleted:
		l.State = "The key is deleted: its latest record is a tombstone."
	case api.KeyAbsent:
		l.Empty = newEmpty("No record has this key", "The whole key must match, including its case.")
	default:
		l.Empty = newEmpty("No keys", "No key of this topic has a value.")
		l.Pager = r.pagerAfter(got.Next, counted(len(l.Rows), "key"))
	}
	return nil
}
