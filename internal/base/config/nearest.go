package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// unknown returns the error for a name that is not a key: unsupported, a key of the other table, or
// unknown, with the nearest keys.
func unknown(kind, name string, known map[string]*Key, refused map[string]string, other map[string]*Key) error {
	if why, ok := refusedBecause(name, refused); ok {
		return fmt.Errorf("%s %s is not supported: %s", kind, name, why)
	}
	if o := other[name]; o != nil {
		if o.Topic != "" {
			return fmt.Errorf("%s is a broker key; for a topic use %s", name, o.Topic)
		}
		for _, k := range slices.Sorted(maps.Keys(known)) {
			if known[k].Topic == name && len(known[k].Before) == 0 {
				return fmt.Errorf("%s is a topic key; the broker key for its default is %s", name, k)
			}
		}
		return fmt.Errorf("unknown %s %s (it is a broker key)", kind, name)
	}
	meant := misspelled(name, known)
	if meant == "" && known[decorated(name)] != nil {
		meant = decorated(name)
	}
	if meant == "" {
		meant = incomplete(name, known)
	}
	if meant != "" {
		return fmt.Errorf("unknown %s %s, did you mean %s?", kind, name, meant)
	}
	return fmt.Errorf("unknown %s %s", kind, name)
}

func refusedBecause(name string, refused map[string]string) (string, bool) {
	if why, ok := refused[name]; ok {
		return why, true
	}
	prefixes := slices.Sorted(maps.Keys(refused))
	slices.Reverse(prefixes) // the longest matching prefix first
	for _, prefix := range prefixes {
		if strings.HasSuffix(prefix, ".") && strings.HasPrefix(name, prefix) {
			return refused[prefix], true
		}
	}
	return "", false
}

// misspelled returns the key of which name is probably a misspelling, or "": the same words in
// another order, or with up to two wrong letters in each word. Units are not confused with each
// other.
func misspelled(name string, known map[string]*Key) string {
	best, bestDistance := "", 1<<30
	if len(name) > 100 {
		return ""
	}
	given := wordsOf(name)
	for _, k := range slices.Sorted(maps.Keys(known)) {
		if d, ok := slip(given, wordsOf(k)); ok && d < bestDistance {
			best, bestDistance = k, d
		}
	}
	return best
}

func slip(given, key []string) (distance int, ok bool) {
	if strings.Join(given, "") == strings.Join(key, "") {
		return 0, true
	}
	if len(given) != len(key) {
		return 0, false
	}
	if slices.Equal(slices.Sorted(slices.Values(given)), slices.Sorted(slices.Values(key))) {
		return 1, true
	}
	for i, w := range given {
		d := editDistance(w, key[i])
		if longer := strings.HasPrefix(w, key[i]) && d <= 2; d > slips(min(len(w), len(key[i]))) && !longer {
			return 0, false
		}
		distance += d
	}
	return distance, true
}

// slips returns how many letters of a word may be wrong.
func slips(length int) int {
	switch {
	case length <= 2:
		return 0
	case length <= 6:
		return 1
	}
	return 2
}

// incomplete returns up to three keys that contain all words of the name and have the fewest other
// words.
func incomplete(name string, known map[string]*Key) string {
	var found []string
	fewest := 1 << 30
	given := wordsOf(name)
	for _, k := range slices.Sorted(maps.Keys(known)) {
		has := wordsOf(k)
		if known[k].NoEffect != "" || slices.ContainsFunc(given, func(w string) bool { return !slices.Contains(has, w) }) {
			continue
		}
		if len(has) < fewest {
			fewest, found = len(has), nil
		}
		if len(has) == fewest {
			found = append(found, k)
		}
	}
	if len(found) == 0 || len(found) > 3 {
		return ""
	}
	last := len(found) - 1
	if last == 0 {
		return found[0]
	}
	return strings.Join(found[:last], ", ") + " or " + found[last]
}

func wordsOf(name string) []string {
	return strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return r == '.' || r == '_' || r == '-' })
}

// editDistance returns the Levenshtein distance.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := 1; i <= len(a); i++ {
		diagonal := row[0]
		row[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			diagonal, row[j] = row[j], min(row[j]+1, row[j-1]+1, diagonal+cost)
		}
	}
	return row[len(b)]
}

// refusedBrokerKeys are names from Kafka that are not broker keys, with the reason or the
// alternative. A name that ends in a dot is a prefix.
var refusedBrokerKeys = map[string]string{
	"advertised.host.name":                    "use advertise",
	"advertised.port":                         "use advertise",
	"flush.messages":                          "use log.sync",
	"host.name":                               "use kafka",
	"inter.broker.protocol.version":           "see chronik cluster upgrade",
	"leader.imbalance.per.broker.percentage":  "leadership is returned for each partition; see auto.leader.rebalance.enable",
	"listener.name.":                          "settings of a listener are given when a node starts",
	"log.message.downconversion.enable":       "removed in Kafka 4; the format is version 2",
	"log.message.format.version":              "removed in Kafka 4; the format is version 2",
	"log.message.timestamp.difference.max.ms": "removed in Kafka 4; use log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms",
	"message.format.version":                  "removed in Kafka 4; the format is version 2",
	"port":                                    "use kafka",
	"zookeeper.":                              "there is no ZooKeeper",
}
