//go:build integration

package everyday

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"chronik/internal/base/lists"
	"chronik/internal/testing/testkit"
)

// today names the build under test.
const today = "today"

// outcome is one result of a situation with one binary.
type outcome struct {
	name  string
	value any
	shown string
	// worse says how the value is worse than that of a release; "" if it is not.
	worse func(earlier any) string
}

// outcomes are the results of a situation, in the order of its script.
type outcomes struct{ list []outcome }

func record[T any](o *outcomes, name string, value T, isWorse func(earlier T) bool) {
	worse := func(earlier any) string {
		if !isWorse(earlier.(T)) {
			return ""
		}
		return fmt.Sprintf("%v, but was %v", value, earlier)
	}
	o.list = append(o.list, outcome{name, value, fmt.Sprint(value), worse})
}

// rate records a count that depends on timing. It may fall by a fifth.
func (o *outcomes) rate(name string, n int) {
	record(o, name, n, func(earlier int) bool { return 5*n < 4*earlier })
}

// harm records a count that must not grow, such as that of deleted records.
func (o *outcomes) harm(name string, n int) {
	record(o, name, n, func(earlier int) bool { return n > earlier })
}

// wait records a time. It may double, and grow by a few seconds, which is the noise of elections
// and of the clients' retries.
func (o *outcomes) wait(name string, d time.Duration) {
	d = d.Round(10 * time.Millisecond)
	noise := testkit.Stretch(5 * time.Second)
	record(o, name, d, func(earlier time.Duration) bool { return d > 2*earlier+noise })
}

// holds records something that must stay true.
func (o *outcomes) holds(name string, ok bool) {
	record(o, name, ok, func(earlier bool) bool { return earlier && !ok })
}

// exitCode records an exit code. It must not change, unless to success.
func (o *outcomes) exitCode(command string, code int) {
	record(o, "exit code of "+command, code, func(earlier int) bool { return code != earlier && code != 0 })
}

// fields records the fields of a JSON text. Each must stay, with its type.
func (o *outcomes) fields(command, text string) error {
	var document any
	if err := json.Unmarshal([]byte(text), &document); err != nil {
		return fmt.Errorf("%s: %w in %q", command, err, text)
	}
	found := map[string]bool{}
	addFields(found, "", document)
	worse := func(earlier any) string {
		had := slices.Sorted(maps.Keys(earlier.(map[string]bool)))
		lost := lists.Filter(had, func(field string) bool { return !found[field] })
		if len(lost) == 0 {
			return ""
		}
		return fmt.Sprint("lacks ", lost)
	}
	o.list = append(o.list, outcome{"JSON of " + command, found, fmt.Sprint(len(found), " fields"), worse})
	return nil
}

func addFields(found map[string]bool, path string, value any) {
	switch v := value.(type) {
	case nil: // a field without a value has no type
		found[path] = true
		return
	case map[string]any:
		for name, field := range v {
			addFields(found, path+"."+name, field)
		}
	case []any:
		for _, element := range v {
			addFields(found, path+"[]", element)
		}
	}
	found[path] = true
	found[fmt.Sprintf("%s as %T", path, value)] = true
}

// compare prints the outcomes side by side, and fails for each that is worse today.
func compare(t *testing.T, results map[string]*outcomes, commits []string) {
	if len(results[today].list) == 0 {
		t.Fatal("the situation has no outcome")
	}
	for i, now := range results[today].list {
		line := fmt.Sprintf("%s: %s", now.name, now.shown)
		for _, commit := range commits {
			earlier := results[commit].list[i]
			line += fmt.Sprintf("; %s with %s", earlier.shown, commit)
			if how := now.worse(earlier.value); how != "" {
				t.Errorf("worse than with %s: %s: %s", commit, now.name, how)
			}
		}
		t.Log(line)
	}
}
