package console

import (
	"net/http"
	"slices"
	"strings"

	"chronik/internal/base/units"
	"chronik/internal/node/http/api"
)

// This file has the pages about which records a topic keeps: retention, emptying, deleted topics.

// retentionLimit is one of the two limits in the form for retention.
type retentionLimit struct {
	key, field, label, help string
	presets                 []option
}

var retentionLimits = []retentionLimit{
	{"retention.ms", "time", "Keep records for", "Such as 90m, 36h or 2w.", []option{
		{"1h", "1 hour"}, {"1d", "1 day"}, {"7d", "7 days"}, {"30d", "30 days"}, {"365d", "1 year"},
	}},
	{"retention.bytes", "size", "Keep in each partition at most", "Such as 500MB or 1.5TiB.", []option{
		{"1GiB", "1 GiB"}, {"10GiB", "10 GiB"}, {"100GiB", "100 GiB"}, {"1TiB", "1 TiB"},
	}},
}

// presetDefault is the preset that removes the key from the topic.
const presetDefault = "default"

// keyOf returns a key of a topic; the zero value if there is none.
func keyOf(config api.TopicConfig, name string) api.TopicKey {
	if i := slices.IndexFunc(config.Keys, func(k api.TopicKey) bool { return k.Name == name }); i >= 0 {
		return config.Keys[i]
	}
	return api.TopicKey{}
}

// readable returns a time or a size with its unit, and another value as it is.
func readable(key, value string) string {
	if meaning := keyMeaning(key, value); meaning != "" {
		return meaning
	}
	return value
}

// retentionOf says in a sentence which records a topic keeps.
func retentionOf(config api.TopicConfig) string {
	if keyOf(config, "cleanup.policy").Value == "compact" {
		return "The topic is only compacted: it keeps the last record of each key, and ignores the limits of time and size."
	}
	of := func(name string) string { return readable(name, keyOf(config, name).Value) }
	return "Time: " + of("retention.ms") + ". Size of each partition: " + of("retention.bytes") + "."
}

func changeRetention(r *request) (*form, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	var config api.TopicConfig
	if err := r.get(v1("topics", topic, "config"), &config); err != nil {
		return nil, err
	}
	f := &form{
		Title: "Change the retention", Intro: retentionOf(config), Verb: "Change retention", Danger: true, Harms: true,
		Crumbs: topicCrumbs(topic), Back: href("topic-config", "topic", topic),
		Change: func() (change, error) { return retentionChange(r, topic, config) },
	}
	for _, l := range retentionLimits {
		key := keyOf(config, l.key)
		options := slices.Concat([]option{{"", "As now: " + readable(l.key, key.Value)}}, l.presets,
			[]option{{"-1", "No limit"}, {presetDefault, "The cluster's default: " + readable(l.key, key.Inherited)}})
		f.Fields = append(f.Fields, field{Name: l.field, Label: l.label, Kind: "select", Options: options},
			field{Name: "other_" + l.field, Label: "Or another " + l.field, Help: l.help})
	}
	return f, nil
}

func retentionChange(r *request, topic string, config api.TopicConfig) (change, error) {
	body := api.TopicChange{Config: map[string]*string{}}
	var flags, will, did []string
	for _, l := range retentionLimits {
		name, given := l.field, r.param(l.field)
		refuse := func(why any) error {
			return &fieldError{name, statusError(http.StatusBadRequest, "the %s is not valid: %v", l.field, why)}
		}
		if other := r.param("other_" + name); other != "" {
			if name = "other_" + name; given != "" {
				return change{}, refuse(`choose "As now" in the list above, or leave this field empty`)
			}
			if given = other; strings.Trim(given, "0123456789.") == "" { // a number without a unit, such as 7, would mean milliseconds
				return change{}, refuse("add a unit. " + l.help)
			}
		}
		var value *string
		switch plain, err := units.Plain(l.key, given); {
		case given == "":
			continue
		case given == presetDefault:
			flags = append(flags, "--delete-config", l.key)
		case err != nil:
			return change{}, refuse(err)
		default:
			value, flags = &plain, append(flags, "--config", l.key+"="+given)
		}
		one := keyChange(topic, keyOf(config, l.key), value)
		body.Config[l.key], will, did = value, append(will, one.Will), append(did, one.Did)
	}
	if len(body.Config) == 0 {
		return change{}, statusError(http.StatusBadRequest, "choose another time or another size")
	}
	return change{
		Method: http.MethodPatch, Path: v1("topics", topic), Body: body, Command: commandOn("topic alter", topic, flags...),
		Result: new(plannedKey), Details: "topic-key-loss", Will: strings.Join(will, " "), Did: strings.Join(did, " "),
	}, nil
}

func emptyTopic(r *request) (*form, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	return &form{
		Title: "Empty " + topic, Verb: "Delete all records", Danger: true, Retype: topic,
		Crumbs: topicCrumbs(topic), Back: href("topic", "topic", topic),
		Change: func() (change, error) {
			loss := new(topicLoss)
			return change{
				Shown:  loss.restorable,
				Run:    func(dryRun bool) error { return loss.delete(r, v1("topics", topic, "records"), dryRun) },
				Result: loss, Details: "topic-loss", Command: commandOn("topic empty", topic),
				Will: "All records will be deleted, including those that arrive until you confirm. " +
					"The topic keeps its partitions and its configuration, and new records continue its offsets.",
				Did: "The records of " + topic + " were deleted.",
			}, nil
		},
	}, nil
}

func deletedTopicsPage(r *request) (*page, error) {
	var view struct {
		Keep   float64 // seconds
		Rows   []api.DeletedTopicView
		Filter filter
		Pager  pager
	}
	var protection api.ProtectionView
	err := r.get(v1("backups", "topics"), &protection)
	if err != nil && !switchedOff(err) {
		return nil, err
	}
	view.Keep, view.Filter = protection.KeepSeconds, r.filter("Filter by name")
	view.Rows, view.Pager = paginate(r, slices.DeleteFunc(protection.Deleted, func(t api.DeletedTopicView) bool {
		return !strings.Contains(strings.ToLower(t.Topic), strings.ToLower(r.param("q")))
	}))
	p := &page{Title: "Topics", Template: "topics-deleted", Data: view, Tabs: topicTabs(r)}
	if err == nil {
		p.Command = command("backup", "status")
	}
	return p, nil
}
