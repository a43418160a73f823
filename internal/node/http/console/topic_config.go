package console

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/units"
	"chronik/internal/node/http/api"
	"chronik/internal/node/retention"
)

type keyRow struct{ api.TopicKey }

func (k keyRow) Short() string          { return abridged(k.Value, 200) }
func (k keyRow) Meaning() string        { return keyMeaning(k.Name, k.Value) }
func (k keyRow) InheritedMeans() string { return keyMeaning(k.Name, k.Inherited) }

// keyMeaning returns a time or a size as people read it; "" for other values.
func keyMeaning(key, value string) string {
	n, err := strconv.ParseInt(value, 10, 64)
	switch {
	case err != nil || !strings.HasSuffix(key, ".ms") && !strings.HasSuffix(key, ".bytes"):
		return ""
	case n == 1<<63-1 || n == -1 && strings.Contains(key, "retention"):
		return "no limit"
	case n < 0, n < 1000 && !strings.HasSuffix(key, "retention.ms"): // 7 is easily taken for days
		return ""
	case strings.HasSuffix(key, ".ms"):
		return millis(n)
	}
	return size(n)
}

// abridged returns at most limit bytes of a text, and marks a cut.
func abridged(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + "…"
}

func topicConfigPage(r *request) (*page, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	config := load[api.TopicConfig](r, v1("topics", topic, "config"))
	if api.Status(config.Err) == http.StatusNotFound {
		return nil, config.Err
	}
	view := struct {
		Topic          string
		Err            error
		Own, Inherited []keyRow
		Filter         filter
	}{Topic: topic, Err: config.Err, Filter: r.filter("Filter by key")}
	for _, key := range config.Value.Keys {
		switch {
		case !strings.Contains(key.Name, strings.ToLower(r.param("q"))):
		case key.Source == api.SourceTopic:
			view.Own = append(view.Own, keyRow{key})
		default:
			view.Inherited = append(view.Inherited, keyRow{key})
		}
	}
	p := topicFrame(r, topic, "topic-config", view)
	p.Command = commandOn("topic describe", topic)
	return p, nil
}

// keyForm returns the key in the parameters, and a form that changes it.
func keyForm(r *request, verb string) (topic string, key api.TopicKey, f *form, err error) {
	if topic, err = topicParam(r); err != nil {
		return "", key, nil, err
	}
	var config api.TopicConfig
	if err := r.get(v1("topics", topic, "config"), &config); err != nil {
		return "", key, nil, err
	}
	i := slices.IndexFunc(config.Keys, func(k api.TopicKey) bool { return k.Name == r.param("key") })
	if i < 0 {
		return "", key, nil, statusError(http.StatusNotFound, "topics have no key %q", r.param("key"))
	}
	key = config.Keys[i]
	return topic, key, &form{
		Title: verb + " " + key.Name, Intro: key.Doc, Verb: verb, Crumbs: topicCrumbs(topic),
		Back: link("topic-config", "topic", topic), Danger: deletesRecords(key.Name), Harms: deletesRecords(key.Name),
	}, nil
}

// deletesRecords reports whether a change of a key can lead to the deletion of records.
func deletesRecords(key string) bool {
	return slices.Contains(retention.Keys, key) || key == "remote.log.delete.on.disable"
}

// plannedKey is the result of a change of a key. Its numbers are not in change.Will, because a dry
// run would be out of date with the next record.
type plannedKey struct{ api.ResultView }

func (p *plannedKey) Amount() string {
	return p.Loss.Amount(func(bytes int64) string { return size(bytes) })
}

// keyChange returns the change of a key to value; nil removes the key from the topic.
func keyChange(topic string, key api.TopicKey, value *string) change {
	shown := func(value string) string {
		if meaning := keyMeaning(key.Name, value); meaning != "" {
			return value + " (" + meaning + ")"
		}
		if value == "" {
			return "the empty value"
		}
		return abridged(value, 80)
	}
	to, flags := key.Inherited, []string{"--delete-config", key.Name}
	if value != nil {
		to, flags = *value, []string{"--config", key.Name + "=" + *value}
	}
	return change{
		Result: new(plannedKey), Details: "topic-key-loss",
		Method: http.MethodPatch, Path: v1("topics", topic), Body: api.TopicChange{Config: map[string]*string{key.Name: value}},
		Command: commandOn("topic alter", topic, flags...),
		Will:    key.Name + " will change from " + shown(key.Value) + " to " + shown(to) + ".",
		Did:     key.Name + " is now " + shown(to) + ".",
	}
}

func setTopicKey(r *request) (*form, error) {
	topic, key, f, err := keyForm(r, "Change")
	if err != nil {
		return nil, err
	}
	value := field{Name: "value", Label: "Value", Value: key.Value}
	if key.Valid != "" {
		value.Help = "Valid: " + key.Valid + "."
	}
	if u, ok := units.Of(key.Name); ok && u == units.Milliseconds {
		value.Help += " Milliseconds, or a duration such as 7d."
	} else if ok {
		value.Help += " Bytes, or a size such as 1GiB."
	}
	if strings.HasSuffix(key.Name, ".schema") {
		value.Kind = "textarea"
	}
	f.Fields = []field{value}
	f.Change = func() (change, error) {
		value, err := units.Plain(key.Name, strings.ReplaceAll(r.param("value"), "\r\n", "\n"))
		if err != nil {
			return change{}, badField("value", "%v", err)
		}
		return keyChange(topic, key, &value), nil
	}
	return f, nil
}

func unsetTopicKey(r *request) (*form, error) {
	topic, key, f, err := keyForm(r, "Reset")
	if err != nil {
		return nil, err
	}
	f.Change = func() (change, error) { return keyChange(topic, key, nil), nil }
	return f, nil
}
