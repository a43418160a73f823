package config

import (
	"slices"
	"strconv"
	"strings"
)

// Source is the origin of a value, with the numbers of Kafka's DescribeConfigs.
type Source int8

// The sources, strongest first.
const (
	FromTopic      Source = 1 // set on the topic
	FromBroker     Source = 2 // set by a client on this broker
	FromAllBrokers Source = 3 // set by a client on all brokers
	FromStart      Source = 4 // given when the node was started
	FromDefault    Source = 5
	FromLogger     Source = 6 // set on a broker's logger
	FromMetrics    Source = 7 // set on the subscription to the metrics of clients
	FromGroup      Source = 8 // set on the group
)

// Layers holds values by source, for responses that report the source.
type Layers struct {
	Start      *Config
	AllBrokers map[string]string // set by clients on all brokers
	ThisBroker map[string]string // set by clients on this broker
}

// Entry is a key's value with its source. Synonyms has all values for the same setting, strongest
// first.
type Entry struct {
	Key      *Key
	Value    string
	Set      bool // the key has a value
	Source   Source
	Synonyms []Synonym
}

// Synonym is a value for a setting from one source.
type Synonym struct {
	Name   string
	Value  string
	Source Source
}

// Broker returns the entry of a broker key.
func (l *Layers) Broker(k *Key) Entry {
	synonyms := l.find(append(k.Before[:len(k.Before):len(k.Before)], k.Name))
	for len(synonyms) > 0 && synonyms[0].Name != k.Name {
		synonyms = synonyms[1:] // reported by the entry of the stronger key
	}
	e := Entry{Key: k, Source: FromDefault, Synonyms: synonyms, Set: k.Type == List}
	if len(synonyms) > 0 {
		e.Value, e.Set, e.Source = synonyms[0].Value, true, synonyms[0].Source
	}
	return e
}

// Topic returns the entry of a topic key for a topic with these overrides.
func (l *Layers) Topic(k *Key, overrides map[string]string) Entry {
	e := Entry{Key: k, Source: FromDefault, Set: true, Value: k.Default}
	if value, ok := overrides[k.Name]; ok {
		e.Synonyms = append(e.Synonyms, Synonym{Name: k.Name, Value: value, Source: FromTopic})
	}
	e.Synonyms = append(e.Synonyms, l.find(defaultsOf(k.Name))...)
	if len(e.Synonyms) > 0 {
		first := e.Synonyms[0]
		e.Source, e.Value = first.Source, first.Value
		if first.Source != FromTopic {
			e.Value = inTopicUnit(first)
		}
	}
	return e
}

// Inherited returns the default that a topic would get for a key if the cluster-wide broker
// settings were allBrokers. synonyms come from the topic's present [Entry].
func Inherited(k *Key, synonyms []Synonym, allBrokers map[string]string) string {
	all := slices.DeleteFunc(slices.Clone(synonyms), func(s Synonym) bool {
		return s.Source == FromTopic || s.Source == FromAllBrokers
	})
	for _, name := range defaultsOf(k.Name) {
		if value, ok := allBrokers[name]; ok {
			all = append(all, Synonym{Name: name, Value: value, Source: FromAllBrokers})
		}
	}
	if len(all) == 0 {
		return k.Default
	}
	return inTopicUnit(slices.MinFunc(all, func(a, b Synonym) int { return int(a.Source - b.Source) }))
}

// Group returns the entry of a group key for a group with these values.
func (l *Layers) Group(k *Key, values map[string]string) Entry {
	e := Entry{Key: k, Synonyms: l.find(k.Before), Set: true}
	if len(e.Synonyms) == 0 {
		e.Synonyms = []Synonym{{Name: k.Name, Value: k.Default, Source: FromDefault}}
	}
	if value, ok := values[k.Name]; ok {
		e.Synonyms = append([]Synonym{{Name: k.Name, Value: value, Source: FromGroup}}, e.Synonyms...)
	}
	e.Value, e.Source = e.Synonyms[0].Value, e.Synonyms[0].Source
	return e
}

// ClientMetrics returns the entry of a key for a subscription with these values. A list contains
// each element once.
func ClientMetrics(k *Key, values map[string]string) Entry {
	e := Entry{Key: k, Set: true, Value: k.Default, Source: FromDefault}
	if value, ok := values[k.Name]; ok {
		if k.Type == List {
			var once []string
			for _, v := range SplitList(value) {
				if !slices.Contains(once, v) {
					once = append(once, v)
				}
			}
			value = strings.Join(once, ",")
		}
		e.Value, e.Source = value, FromMetrics
		e.Synonyms = []Synonym{{Name: k.Name, Value: value, Source: FromMetrics}}
	}
	return e
}

// defaultsOf returns the broker keys that set the default of a topic key, strongest first.
func defaultsOf(topicKey string) []string {
	var names []string
	for i := range brokerKeys {
		if k := &brokerKeys[i]; k.Topic == topicKey && len(k.Before) >= len(names) {
			names = append(k.Before[:len(k.Before):len(k.Before)], k.Name)
		}
	}
	return names
}

// find returns the values of the names in all layers, strongest first.
func (l *Layers) find(names []string) []Synonym {
	var found []Synonym
	for _, layer := range []struct {
		source Source
		get    func(string) (string, bool)
	}{
		{FromBroker, func(n string) (string, bool) { v, ok := l.ThisBroker[n]; return v, ok }},
		{FromAllBrokers, func(n string) (string, bool) { v, ok := l.AllBrokers[n]; return v, ok }},
		{FromStart, func(n string) (string, bool) { s, ok := l.Start.set[n]; return s.Value, ok }},
		{FromDefault, func(n string) (string, bool) { d := l.Start.defaultOf(n); return d, d != "" }},
	} {
		for _, n := range names {
			if v, ok := layer.get(n); ok {
				found = append(found, Synonym{Name: n, Value: v, Source: layer.source})
			}
		}
	}
	return found
}

// inTopicUnit converts hours and minutes to milliseconds.
func inTopicUnit(s Synonym) string {
	unit := map[string]int64{"log.retention.hours": hour, "log.retention.minutes": minute, "log.roll.hours": hour}[s.Name]
	n, err := strconv.ParseInt(s.Value, 10, 64)
	if unit == 0 || err != nil || n < 0 {
		return s.Value
	}
	return strconv.FormatInt(n*unit, 10)
}

// Reported returns the entries of the keys that report the node's state. values has the state by
// key.
func Reported(values map[string]string) []Entry {
	var entries []Entry
	for i := range brokerKeys {
		k := &brokerKeys[i]
		if !k.Reported {
			continue
		}
		e := Entry{Key: k, Source: FromDefault}
		if value := values[k.Name]; value != "" {
			e.Value, e.Set, e.Source = value, true, FromStart
			e.Synonyms = []Synonym{{Name: k.Name, Value: value, Source: FromStart}}
		}
		entries = append(entries, e)
	}
	return entries
}
