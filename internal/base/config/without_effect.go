package config

import (
	_ "embed" // the list
	"math"
	"strconv"
	"strings"
)

//go:embed without_effect.txt
var withoutEffectList string

// withoutEffect are Kafka's broker keys that are checked, stored and reported but have no effect.
var withoutEffect = parseWithoutEffect(withoutEffectList)

func parseWithoutEffect(list string) []Key {
	types := map[string]Type{}
	for t, name := range typeNames {
		types[name] = t
	}
	keys := make([]Key, 0, strings.Count(list, "\n"))
	why := ""
	for line := range strings.Lines(list) {
		reason, isReason := strings.CutPrefix(line, "= ")
		fields := strings.Fields(line)
		switch {
		case isReason:
			why = strings.TrimSpace(reason)
		case len(fields) == 0 || fields[0] == "#":
		default:
			for i := range fields {
				if fields[i] == "-" {
					fields[i] = ""
				}
			}
			k := inert(fields[0], types[fields[1]], fields[2], fields[3]).because(why)
			for _, flag := range fields[4:] {
				k.Dynamic, k.Hidden = k.Dynamic || flag == "dynamic", k.Hidden || flag == "hidden"
			}
			keys = append(keys, k)
		}
	}
	return keys
}

// inert returns a key whose value is only checked, by its type and by valid: a range such as 1..10
// or 0.., words such as a|b, or empty.
func inert(name string, t Type, def, valid string) Key {
	lowest, highest, ranged := strings.Cut(valid, "..")
	var k Key
	switch t {
	case Int, Long, Short:
		least, most := int64(math.MinInt64), int64(math.MaxInt64)
		if ranged {
			least, _ = strconv.ParseInt(lowest, 10, 64)
		}
		if n, err := strconv.ParseInt(highest, 10, 64); err == nil {
			most = n
		}
		k = number(name, t, 0, least, most, discard[int64], "")
	case Double:
		least, most := -math.MaxFloat64, math.MaxFloat64
		if ranged {
			least, _ = strconv.ParseFloat(lowest, 64)
			most, _ = strconv.ParseFloat(highest, 64)
		}
		k = fraction(name, 0, least, most, discard[float64], "")
	case Boolean:
		k = boolean(name, false, discard[bool], "")
	default:
		k = text(name, "", discard[string], nil, "")
		if valid != "" {
			k = words(name, strings.Split(valid, "|"), discard[string], "")
		}
	}
	k.Type, k.Default = t, def
	return k
}

func discard[T any](*Config) *T { return new(T) }

// NoEffectHere is the prefix of the documentation of keys without effect. Clients recognize such
// keys by this prefix.
const NoEffectHere = "No effect here: "

// because sets the reason why the key has no effect.
func (k Key) because(why string) Key {
	k.NoEffect = why
	k.Doc = NoEffectHere + why + "."
	return k
}
